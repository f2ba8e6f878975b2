// Generated from ../src by `just _javascript-client`. Do not edit.
/** Returns the monotonic time in milliseconds. */
export declare function now(): number;
/** Starts a timer, and returns the function that cancels it. A background timer does not keep the process alive. */
export declare function startTimer(delayMs: number, callback: () => void, isBackground?: boolean): () => void;
/**
 * Calls `callback` once `signal` has aborted, and returns the function that cancels this. All callbacks share one
 * listener, since Node warns of more than ten. `AbortSignal.any` would leak in Node 20.
 */
export declare function onAbort(signal: AbortSignal | undefined, callback: () => void): () => void;
/** Returns a controller that aborts with any of `parents`. Abort it in the end, to detach it from them. */
export declare function childController(...parents: (AbortSignal | undefined)[]): AbortController;
/** Waits for `delayMs`, or until `signal` aborts. It never rejects. */
export declare function sleep(delayMs: number, signal?: AbortSignal, isBackground?: boolean): Promise<void>;
/** Returns the delay of retry number `retry`, from 0: it doubles from `minMs` to `maxMs`, plus up to 100 % jitter. */
export declare function backoffMs(retry: number, minMs: number, maxMs: number): number;
