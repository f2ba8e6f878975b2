// Generated from ../src by `just _javascript-client`. Do not edit.
import { type Problem } from "./errors.js";
import type { HttpResponse } from "./transport.js";
export declare const DATABASE_HEADER = "trandb-database";
/** The problem of a read that another database has answered. */
export declare const WRONG_DATABASE: Problem;
/** The database of a client. */
export declare class Database {
    #private;
    /** Whether the read before a first write has succeeded. A proxy may have dropped its header. */
    wasAsked: boolean;
    constructor(id: string | undefined);
    /** The value of the header. `?` asks for the id, and checks nothing. */
    get header(): string | undefined;
    /** Whether a read must precede a write. Without the id, two copies of the write could reach two databases. */
    get mustBeAsked(): boolean;
    /** Keeps the first id. Returns `false` if the response names another database than the client's. */
    learn(response: HttpResponse): boolean;
}
