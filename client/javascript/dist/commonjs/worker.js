"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
var _computedKey;
// Background work that calls the user's functions, and its orderly stop.
const { checkCount, checkFields } = require("./arguments.js");
const { Guard } = require("./guard.js");
const { onAbort, sleep } = require("./time.js");
/** The time for which a lease or a lock outlives its last renewal. */ const LEASE_SECONDS = 10;
const OUTAGE_PAUSE_MS = 1000;
/** Returns the time between a failed attempt and the next one. */ function pauseMsAfter(attempt) {
  return 1000 * Math.min(2 ** (attempt - 1), 3600);
}
_computedKey = Symbol.asyncDispose;
/**
 * Runs jobs in the background, until it is stopped, its client is closed, or no endpoint has its database. It keeps the
 * process alive.
 */
class Worker {
  #context;
  #stopping = new AbortController();
  #stopped = new AbortController();
  #ended;
  #error;
  /** Use `queue.work` or `client.every`. `stopping` aborts when the stop begins, and `stopped` when it ends. */ constructor(context, run){
    context.closing.throwIfAborted();
    context.workers.add(this);
    this.#context = context;
    const fail = (error)=>{
      console.warn(`trandb: a worker has stopped: ${error}`);
      this.#error = error;
      void this.stop();
    };
    this.#ended = Guard.outside(()=>run(this.#stopping.signal, this.#stopped.signal, fail)).then(()=>true);
  }
  /** Waits until the worker has stopped. Rejects with the code `wrong_database` if that has stopped it. */ async wait() {
    await new Promise((resolve)=>onAbort(this.#stopped.signal, resolve));
    if (this.#error) throw this.#error;
  }
  /**
   * Takes no new job, and waits for the running jobs: for 30 seconds by default. Returns whether they have all ended.
   * A job that is still running then is not cancelled, but another worker may take it.
   */
  async stop(options = {}) {
    const timeoutMs = checkCount("timeoutMs", checkFields(options, [
      "timeoutMs"
    ]).timeoutMs ?? 30_000, 0);
    this.#stopping.abort();
    const timeout = sleep(timeoutMs, this.#stopped.signal).then(()=>false);
    const hasEnded = await Promise.race([
      this.#ended,
      timeout
    ]);
    this.#stopped.abort();
    this.#context.workers.delete(this);
    return hasEnded;
  }
  async [_computedKey]() {
    await this.stop();
  }
}
exports.LEASE_SECONDS = LEASE_SECONDS;
exports.OUTAGE_PAUSE_MS = OUTAGE_PAUSE_MS;
exports.pauseMsAfter = pauseMsAfter;
exports.Worker = Worker;
