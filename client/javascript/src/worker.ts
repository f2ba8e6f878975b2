// Background work that calls the user's functions, and its orderly stop.

import { checkCount, checkFields } from "./arguments.ts";
import type { Context } from "./context.ts";
import { Guard } from "./guard.ts";
import { onAbort, sleep } from "./time.ts";
import type { Transaction } from "./transaction.ts";

/** The time for which a lease or a lock outlives its last renewal. */
export const LEASE_SECONDS = 10;
export const OUTAGE_PAUSE_MS = 1000;

/** The parts of a client that its workers use. */
export interface WorkerContext extends Context {
  readonly transaction: (work: (tx: Transaction) => unknown) => Promise<unknown>;
  /** The workers that `close` stops first. */
  readonly workers: Set<Worker>;
}

/** Returns the time between a failed attempt and the next one. */
export function pauseMsAfter(attempt: number): number {
  return 1000 * Math.min(2 ** (attempt - 1), 3600);
}

/** Stops a worker with an error. */
export type Fail = (error: Error) => void;

/**
 * Runs jobs in the background, until it is stopped, its client is closed, or no endpoint has its database. It keeps the
 * process alive.
 */
export class Worker {
  readonly #context: WorkerContext;
  readonly #stopping = new AbortController();
  readonly #stopped = new AbortController();
  readonly #ended: Promise<boolean>;
  #error: Error | undefined;

  /** Use `queue.work` or `client.every`. `stopping` aborts when the stop begins, and `stopped` when it ends. */
  constructor(context: WorkerContext, run: (stopping: AbortSignal, stopped: AbortSignal, fail: Fail) => Promise<void>) {
    context.closing.throwIfAborted();
    context.workers.add(this);
    this.#context = context;
    const fail: Fail = (error) => {
      console.warn(`trandb: a worker has stopped: ${error}`);
      this.#error = error;
      void this.stop();
    };
    this.#ended = Guard.outside(() => run(this.#stopping.signal, this.#stopped.signal, fail)).then(() => true);
  }

  /** Waits until the worker has stopped. Rejects with the code `wrong_database` if that has stopped it. */
  async wait(): Promise<void> {
    await new Promise<void>((resolve) => onAbort(this.#stopped.signal, resolve));
    if (this.#error) throw this.#error;
  }

  /**
   * Takes no new job, and waits for the running jobs: for 30 seconds by default. Returns whether they have all ended.
   * A job that is still running then is not cancelled, but another worker may take it.
   */
  async stop(options: { readonly timeoutMs?: number } = {}): Promise<boolean> {
    const timeoutMs = checkCount("timeoutMs", checkFields(options, ["timeoutMs"]).timeoutMs ?? 30_000, 0);
    this.#stopping.abort();
    const timeout = sleep(timeoutMs, this.#stopped.signal).then(() => false);
    const hasEnded = await Promise.race([this.#ended, timeout]);
    this.#stopped.abort();
    this.#context.workers.delete(this);
    return hasEnded;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop();
  }
}
