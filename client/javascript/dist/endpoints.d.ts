// Generated from ../src by `just _javascript-client`. Do not edit.
/** Spreads calls over the endpoints in turn, and avoids those that have just failed. */
export declare class Endpoints {
    #private;
    /** Without `rotates`, calls stay with one endpoint until it fails. */
    constructor(all: readonly string[], rotates: boolean);
    /** Returns the endpoint of an attempt. `tried` has those that have failed this call, and must leave one. */
    choose(tried: readonly string[]): string;
    avoid(endpoint: string): void;
    /** Records that an endpoint has responded. */
    restore(endpoint: string): void;
}
