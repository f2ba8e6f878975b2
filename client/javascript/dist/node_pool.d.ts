// Generated from ../src by `just _javascript-client`. Do not edit.
import type { ClientRequest } from "node:http";
import type { Socket } from "node:net";
/**
 * The connections to one endpoint, as an agent for `node:http`. Node's own agent serves any number of hosts. It copies
 * its options and resets a timer for each request, which takes about a fifth of a call's CPU time.
 */
export declare class NodePool {
    #private;
    /** Tells `node:http` to free a socket after its response, and not to close it. */
    readonly keepAlive = true;
    readonly protocol: string;
    constructor(protocol: string, connect: () => Socket);
    /** `node:http` calls it for each request. */
    addRequest(request: ClientRequest): void;
    close(): void;
}
