// Generated from ../src by `just _javascript-client`. Do not edit.
import type { Client } from "./client.js";
import type { Change } from "./watch.js";
/** Tells its caller when to read a key again. No change after the caller's last read is missed. */
export declare class KeyWaiter {
    #private;
    /** The waiter sends nothing before its first wait. Abort `signal` to end its watch. */
    constructor(client: Client, key: string, isAwaited: (change: Change) => boolean, signal: AbortSignal);
    /** Returns when the key may have changed, after `limitMs` at the latest. */
    wait(limitMs?: number): Promise<void>;
}
