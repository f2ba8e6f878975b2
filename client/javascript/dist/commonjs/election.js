"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
const { checkFields, checkKey, signalOf, toBytes } = require("./arguments.js");
const { TranDBError } = require("./errors.js");
const { KeyWaiter } = require("./key_waiter.js");
const { Lock } = require("./lock.js");
const { childController, sleep } = require("./time.js");
const CAMPAIGN_FIELDS = [
  "ttl",
  "session",
  "guard",
  "signal"
];
/** The delay after an observer's failed read. */ const RETRY_DELAY_MS = 100;
/**
 * An election: a lock whose value names the leader. Candidates write nothing while they wait, and win in no
 * particular order. The leadership is that `Lock`, with its guarantees and limits, and `release` steps down.
 */
class Election {
  key;
  #context;
  /** Use `client.election`. */ constructor(context, key){
    this.key = checkKey(key);
    this.#context = context;
  }
  /** Waits until the caller is the leader, and publishes `value`. It guards writes as `client.lock` does. */ campaign(value, options = {}, ...rest) {
    return Lock.guardAwaiter(()=>Lock.acquire(this.#context, this.key, toLockOptions(value, options, rest)));
  }
  /** Like `campaign`, but returns `null` if there is a leader. */ tryCampaign(value, options = {}, ...rest) {
    return Lock.guardAwaiter(()=>Lock.tryAcquire(this.#context, this.key, toLockOptions(value, options, rest)));
  }
  /** Returns the leader's value and fencing token, or `null` without a leader. */ async leader(options, ...rest) {
    return await this.#context.client.get(this.key, options, ...rest);
  }
  /**
   * Yields the `leader`, and then each different one. It may skip a short leadership or vacancy, but never returns
   * to an earlier leader. After its first read it outlasts outages. It ends when the client closes.
   */
  async *observe(options = {}) {
    const { closing } = this.#context;
    const observing = childController(signalOf(options), closing);
    const { signal } = observing;
    const waiter = new KeyWaiter(this.#context, {
      key: this.key
    }, signal);
    try {
      let leader = await this.leader({
        signal
      });
      for(yield leader;;){
        await waiter.waitForChange(signal);
        const next = await this.#leaderAfterOutage(signal);
        if (next?.version !== leader?.version) yield leader = next;
      }
    } catch (error) {
      if (!closing.aborted) throw error;
    } finally{
      observing.abort();
    }
  }
  async #leaderAfterOutage(signal) {
    for(;; await sleep(RETRY_DELAY_MS, signal)){
      try {
        return await this.leader({
          signal
        });
      } catch (error) {
        if (!(error instanceof TranDBError && error.retryable) || signal.aborted) throw error;
      }
    }
  }
}
/** Unlike a lock, a leadership has no default value. */ function toLockOptions(value, options, rest) {
  return {
    ...checkFields(options, CAMPAIGN_FIELDS, rest),
    value: toBytes(value)
  };
}
exports.Election = Election;
