"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
// The admission of calls: it limits their number, and refuses them once the client closes.
const { TranDBError, UnavailableError } = require("./errors.js");
const { Exchange } = require("./exchange.js");
const { readJson } = require("./response.js");
const { Semaphore } = require("./semaphore.js");
const { now } = require("./time.js");
const DATABASE_PROBE = {
  method: "GET",
  path: "/limits",
  read: readJson
};
/** The calls in progress. */ class Sender {
  router;
  settings;
  #permits;
  #calls = 0;
  #isClosed = false;
  #onIdle = ()=>{};
  constructor(router){
    this.router = router;
    this.settings = router.settings;
    this.#permits = new Semaphore(router.settings.concurrency);
  }
  /** Sends a call whose failure leaves nothing in doubt, such as a read. */ send(call) {
    return this.admit(call, async ()=>{
      const result = await this.exchange(call);
      if (!result.failure) return result.value;
      call.signal?.throwIfAborted();
      throw result.failure.toError(result.message);
    });
  }
  /** Runs `work` once fewer than `concurrency` calls are in progress. */ async admit({ signal, priority }, work) {
    signal?.throwIfAborted();
    if (this.#isClosed) throw closedError();
    let hasPermit = false;
    this.#calls++;
    try {
      if (priority !== "high" && !(hasPermit = this.#permits.tryAcquire())) {
        const queuedAt = now();
        await this.#permits.wait(signal);
        hasPermit = true;
        signal?.throwIfAborted();
        // During an outage a long queue must not take one timeout after the other.
        if (now() - Math.max(queuedAt, this.router.answeredAt) > this.settings.timeoutMs) {
          throw new UnavailableError("No node has served the calls before this one. Nothing was sent: try again.");
        }
      }
      return await work();
    } finally{
      if (hasPermit) this.#permits.release();
      if (--this.#calls === 0) this.#onIdle();
    }
  }
  /** Refuses further calls, and waits for those in progress. */ async drain() {
    this.#isClosed = true;
    this.router.lookups.abort();
    if (this.#calls > 0) await new Promise((resolve)=>this.#onIdle = resolve);
  }
  /** Sends a call until it succeeds, fails for good, runs out of retries or time, or is cancelled. */ exchange(call) {
    if (call.mayWrite && this.settings.database.mustBeAsked) return this.#learnDatabaseAndExchange(call);
    return new Exchange(this.router, call).run();
  }
  async #learnDatabaseAndExchange(call) {
    const { signal, attemptTimeoutMs, ignoresProgress, priority = "low", timeoutMs = this.settings.timeoutMs } = call;
    const deadline = now() + timeoutMs;
    const limits = {
      signal,
      timeoutMs,
      attemptTimeoutMs,
      ignoresProgress,
      priority
    };
    const probe = await this.exchange({
      ...DATABASE_PROBE,
      ...limits
    });
    if (probe.failure) return {
      ...probe,
      isOpen: false,
      wasSlow: false,
      wasSent: false
    };
    this.settings.database.wasAsked = true;
    return await this.exchange({
      ...call,
      timeoutMs: deadline - now()
    });
  }
}
function closedError() {
  return new TranDBError("The client is closed.", {
    code: "client_closed"
  });
}
/** Returns a query with its `?`. It leaves out parameters that are `undefined` or `false`. */ function toQuery(parameters) {
  const pairs = Object.entries(parameters).filter(([, value])=>value !== undefined && value !== false);
  return pairs.map(([name, value], index)=>`${index ? "&" : "?"}${name}=${encodeURIComponent(value)}`).join("");
}
exports.Sender = Sender;
exports.closedError = closedError;
exports.toQuery = toQuery;
