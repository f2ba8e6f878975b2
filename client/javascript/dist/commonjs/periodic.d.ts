// Generated from ../src by `just _javascript-client`. Do not edit.
import type { Transaction } from "./transaction.js";
import { type Fail, type WorkerContext } from "./worker.js";
export declare function runPeriods(context: WorkerContext, prefix: string, period: number, work: (tx: Transaction) => unknown, stopping: AbortSignal, stopped: AbortSignal, fail: Fail): Promise<void>;
