// Generated from ../src by `just _javascript-client`. Do not edit.
import { type HttpResponse } from "./transport.js";
export declare const DATABASE_HEADER = "trandb-database";
/** The value of the header that asks for the id, and checks nothing. */
export declare const UNKNOWN_DATABASE = "?";
/** The record that all requests for one write share. */
export interface Origin {
    /** The endpoint of an unknown database at which the write may have arrived. Only its cluster may take a copy. */
    endpoint?: string;
}
/** The database of a client. */
export declare class Database {
    #private;
    constructor(id: string | undefined);
    /** Returns the header of a request to `endpoint`. */
    headerFor(endpoint: string, origin: Origin | undefined): string | undefined;
    /** Keeps the first id. Returns whether the response to a request with `header` names the client's database. */
    learn(header: string | undefined, response: HttpResponse): boolean;
}
