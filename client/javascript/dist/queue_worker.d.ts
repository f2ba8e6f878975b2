// Generated from ../src by `just _javascript-client`. Do not edit.
import type { Transaction } from "./transaction.js";
import { type Fail, type WorkerContext } from "./worker.js";
export declare class QueueWorker<T> {
    #private;
    constructor(context: WorkerContext, prefix: string, handler: (tx: Transaction, job: T) => unknown, attempts: number);
    run(concurrency: number, stopping: AbortSignal, stopped: AbortSignal, fail: Fail): Promise<void>;
}
