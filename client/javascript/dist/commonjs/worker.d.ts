// Generated from ../src by `just _javascript-client`. Do not edit.
import type { Context } from "./context.js";
import type { Transaction } from "./transaction.js";
/** The time for which a lease or a lock outlives its last renewal. */
export declare const LEASE_SECONDS = 10;
export declare const OUTAGE_PAUSE_MS = 1000;
/** The parts of a client that its workers use. */
export interface WorkerContext extends Context {
    readonly transaction: (work: (tx: Transaction) => unknown) => Promise<unknown>;
    /** The workers that `close` stops first. */
    readonly workers: Set<Worker>;
}
/** Returns the time between a failed attempt and the next one. */
export declare function pauseMsAfter(attempt: number): number;
/** Stops a worker with an error. */
export type Fail = (error: Error) => void;
/**
 * Runs jobs in the background, until it is stopped, its client is closed, or no endpoint has its database. It keeps the
 * process alive.
 */
export declare class Worker {
    #private;
    /** Use `queue.work` or `client.every`. `stopping` aborts when the stop begins, and `stopped` when it ends. */
    constructor(context: WorkerContext, run: (stopping: AbortSignal, stopped: AbortSignal, fail: Fail) => Promise<void>);
    /** Waits until the worker has stopped. Rejects with the code `wrong_database` if that has stopped it. */
    wait(): Promise<void>;
    /**
     * Takes no new job, and waits for the running jobs: for 30 seconds by default. Returns whether they have all ended.
     * A job that is still running then is not cancelled, but another worker may take it.
     */
    stop(options?: {
        readonly timeoutMs?: number;
    }): Promise<boolean>;
    [Symbol.asyncDispose](): Promise<void>;
}
