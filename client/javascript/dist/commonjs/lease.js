"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
// The holder's view of a time to live at the server, and its renewal in the background.
const { isWrongDatabase, LeaseEndedError } = require("./errors.js");
const { Guard } = require("./guard.js");
const { ageMs, backoffMs, childController, sleep, startTimer } = require("./time.js");
/** The holder gives up this fraction of the time to live early, since the server's clock may run faster. */ const CLOCK_MARGIN = 0.02;
const RETRY_DELAY_MS = 100;
const ATTEMPT_TIMEOUT_MS_MIN = 500;
/** Timers stand still during a suspend, so the clock is read at least this often. */ const CLOCK_INTERVAL_MS = 1000;
/** The time for which a session or a lock certainly lasts. */ class Lease {
  #name;
  #ttlMs;
  #controller = new AbortController();
  /** The start of the last successful request. The server counts the time to live from a later moment. */ #renewedAt;
  #cancelTimer = ()=>{};
  /** The number of callers of `keepAlive` that still need renewals. */ #keepers = 0;
  #renewing;
  /** `name` is the subject of the messages, such as "The session". */ constructor(name, ttl){
    this.#name = name;
    this.#ttlMs = ttl * 1000;
  }
  /** Aborts once the lease may have expired. It looks at the clock, since a busy process runs its timers late. */ get signal() {
    if (this.#leftMs <= 0) this.end("may have expired: no renewal has succeeded in time");
    return this.#controller.signal;
  }
  /** The time between two renewals. */ get intervalMs() {
    return this.#ttlMs / 3;
  }
  /** The time until the next renewal. It is not positive if that is due. */ get dueInMs() {
    return this.#renewedAt ? this.intervalMs - ageMs(this.#renewedAt) : 0;
  }
  get #leftMs() {
    return this.#renewedAt ? this.#ttlMs * (1 - CLOCK_MARGIN) - ageMs(this.#renewedAt) : Infinity;
  }
  /** Returns the options of a renewal. It waits for no other call, and leaves a silent or slow node in time. */ renewalOptions({ attemptTimeoutMs }) {
    const shortMs = Math.max(this.#ttlMs / 4, ATTEMPT_TIMEOUT_MS_MIN);
    return {
      priority: "high",
      attemptTimeoutMs: Math.min(attemptTimeoutMs, shortMs),
      ignoresProgress: true
    };
  }
  /** Records the creation by a request that began at `sentAt`. If that was slow, a renewal replaces it. */ async begin(sentAt, renew) {
    if (ageMs(sentAt) < this.intervalMs) this.extend(sentAt);
    else await renew();
  }
  /** Records the success of a request that began at `sentAt`. */ extend(sentAt) {
    if (sentAt.monotonicMs >= (this.#renewedAt ?? sentAt).monotonicMs) this.#renewedAt = sentAt;
    this.#watchClock();
  }
  /** Ends the lease for good. `how` completes the sentence of the signal's reason. */ end(how) {
    this.#cancelTimer();
    if (this.#controller.signal.aborted) return;
    // A listener that releases the lock must not take the task that has noticed the loss out of the lock's scope.
    Guard.outside(()=>this.#controller.abort(new LeaseEndedError(`${this.#name} ${how}.`)));
  }
  /**
   * Calls `renew` after each `delayMs()`, until the lease ends or the returned function is called. Several callers
   * share the renewals of the first. They do not keep the process alive.
   */
  keepAlive(renew, delayMs = ()=>this.dueInMs) {
    if (this.#keepers++ === 0) {
      this.#renewing = childController(this.signal);
      void this.#renewUntil(this.#renewing.signal, renew, delayMs);
    }
    return ()=>{
      if (--this.#keepers === 0) this.#renewing?.abort();
    };
  }
  async #renewUntil(signal, renew, delayMs) {
    for(let failures = 0;;){
      const waitMs = failures > 0 ? backoffMs(failures - 1, RETRY_DELAY_MS, this.intervalMs / 4) : delayMs();
      await sleep(waitMs, signal, true);
      if (this.signal.aborted || signal.aborted) return;
      failures = await renew(signal).then(()=>0, (error)=>{
        if (isWrongDatabase(error)) this.end(`is lost: ${error.message.replace(/\.$/, "")}`);
        return failures + 1;
      });
    }
  }
  #watchClock() {
    this.#cancelTimer();
    if (this.signal.aborted) return;
    this.#cancelTimer = startTimer(Math.min(this.#leftMs, CLOCK_INTERVAL_MS), ()=>this.#watchClock(), true);
  }
}
exports.Lease = Lease;
