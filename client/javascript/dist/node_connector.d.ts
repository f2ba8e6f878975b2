// Generated from ../src by `just _javascript-client`. Do not edit.
import type { Socket } from "node:net";
import type { Pem } from "./transport.js";
/** Opens the connections to one endpoint. Node tries the addresses of a name in turn, each for a short time. */
export declare class NodeConnector {
    #private;
    constructor(host: string, port: number, hasTls: boolean, pem: Pem | undefined);
    connect(): Socket;
    /** Returns whether a socket has never been connected. It has then sent no byte of a request. */
    isUnconnected(socket: Socket | null): boolean;
}
