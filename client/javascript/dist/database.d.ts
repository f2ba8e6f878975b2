// Generated from ../src by `just _javascript-client`. Do not edit.
import type { HttpResponse } from "./transport.js";
export declare const DATABASE_HEADER = "trandb-database";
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
    /** Keeps the first id. */
    learn(response: HttpResponse): void;
}
