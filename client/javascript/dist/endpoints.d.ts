// Generated from ../src by `just _javascript-client`. Do not edit.
/** Spreads calls over the endpoints in turn, and avoids those that have just failed. */
export declare class Endpoints {
    #private;
    /** Without `rotates`, calls stay with one endpoint until it fails. */
    constructor(all: readonly string[], rotates: boolean);
    /**
     * Returns the endpoint of an attempt. `tried` has those that have failed this call, and must leave one. It prefers
     * `leader`. After a failure, a leader must first serve a call in its regular turn.
     */
    choose(tried: readonly string[], leader?: string): string;
    avoid(endpoint: string): void;
    /** Records that an endpoint has responded. */
    restore(endpoint: string): void;
}
