// Generated from ../src by `just _javascript-client`. Do not edit.
import { type DeadLetter } from "./job_layout.js";
import type { Transaction } from "./transaction.js";
import { Worker, type WorkerContext } from "./worker.js";
/** The options of a push. */
export interface PushOptions {
    /** The transaction with which the job commits. */
    readonly tx?: Transaction;
    /** The time until the job is due. */
    readonly delayMs?: number;
}
/** The options of a queue's worker. */
export interface WorkOptions {
    /** The most jobs that run at once: 1 by default. */
    readonly concurrency?: number;
    /** The attempts after which a job becomes a dead letter: 10 by default, and up to 100. */
    readonly attempts?: number;
}
/** A queue whose jobs are JSON values. Workers of all languages can share it. */
export declare class JobQueue<T = unknown> {
    #private;
    /** Use `client.queue`. */
    constructor(context: WorkerContext, name: string);
    /** Adds a job. With `tx` the call needs no `await`, and an invalid job throws at once. */
    push(job: T, options?: PushOptions, ...rest: never[]): Promise<unknown>;
    /**
     * Starts to call `handler` for each job, in the background. The writes of `tx` commit once for each job. Other
     * effects may happen more than once. A job that fails runs again after a growing pause.
     */
    work(handler: (tx: Transaction, job: T) => unknown, options?: WorkOptions, ...rest: never[]): Worker;
    /** Counts the jobs that are delayed, due or running. The count may miss or repeat a job that moves meanwhile. */
    count(): Promise<number>;
    /** Iterates over the dead letters, oldest first. */
    deadLetters(): AsyncGenerator<DeadLetter, void, undefined>;
    /** Turns a dead letter into a new job. Returns `false` if the dead letter does not exist. */
    retryDeadLetter(id: string): Promise<boolean>;
    /** Deletes a dead letter, and returns whether it existed. */
    deleteDeadLetter(id: string): Promise<boolean>;
}
