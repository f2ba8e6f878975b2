import { type CallOptions, checkFields, checkKey, signalOf, toBytes, type Value } from "./arguments.ts";
import type { Context } from "./context.ts";
import type { Entry } from "./entry.ts";
import { TranDBError } from "./errors.ts";
import { KeyWaiter } from "./key_waiter.ts";
import { Lock, type LockOptions } from "./lock.ts";
import { childController, sleep } from "./time.ts";

/** The options of a campaign: a `session`, or else a `ttl`. */
export type CampaignOptions = Omit<LockOptions, "value">;

const CAMPAIGN_FIELDS = ["ttl", "session", "guard", "signal"];
/** The delay after an observer's failed read. */
const RETRY_DELAY_MS = 100;

/**
 * An election: a lock whose value names the leader. Candidates write nothing while they wait, and win in no
 * particular order. The leadership is that `Lock`, with its guarantees and limits, and `release` steps down.
 */
export class Election {
  readonly key: string;
  readonly #context: Context;

  /** Use `client.election`. */
  constructor(context: Context, key: string) {
    this.key = checkKey(key);
    this.#context = context;
  }

  /** Waits until the caller is the leader, and publishes `value`. It guards writes as `client.lock` does. */
  campaign(value: Value, options: CampaignOptions = {}, ...rest: never[]): Promise<Lock> {
    return Lock.guardAwaiter(() => Lock.acquire(this.#context, this.key, toLockOptions(value, options, rest)));
  }

  /** Like `campaign`, but returns `null` if there is a leader. */
  tryCampaign(value: Value, options: CampaignOptions = {}, ...rest: never[]): Promise<Lock | null> {
    return Lock.guardAwaiter(() => Lock.tryAcquire(this.#context, this.key, toLockOptions(value, options, rest)));
  }

  /** Returns the leader's value and fencing token, or `null` without a leader. */
  async leader(options?: CallOptions, ...rest: never[]): Promise<Entry | null> {
    return await this.#context.client.get(this.key, options, ...rest);
  }

  /**
   * Yields the `leader`, and then each different one. It may skip a short leadership or vacancy, but never returns
   * to an earlier leader. After its first read it outlasts outages. It ends when the client closes.
   */
  async *observe(options: CallOptions = {}): AsyncGenerator<Entry | null, void, undefined> {
    const { closing } = this.#context;
    const observing = childController(signalOf(options), closing);
    const { signal } = observing;
    const waiter = new KeyWaiter(this.#context, { key: this.key }, signal);
    try {
      let leader = await this.leader({ signal });
      for (yield leader;;) {
        await waiter.waitForChange(signal);
        const next = await this.#leaderAfterOutage(signal);
        if (next?.version !== leader?.version) yield leader = next;
      }
    } catch (error) {
      if (!closing.aborted) throw error;
    } finally {
      observing.abort();
    }
  }

  async #leaderAfterOutage(signal: AbortSignal): Promise<Entry | null> {
    for (;; await sleep(RETRY_DELAY_MS, signal)) {
      try {
        return await this.leader({ signal });
      } catch (error) {
        if (!(error instanceof TranDBError && error.retryable) || signal.aborted) throw error;
      }
    }
  }
}

/** Unlike a lock, a leadership has no default value. */
function toLockOptions(value: Value, options: CampaignOptions, rest: never[]): LockOptions {
  return { ...checkFields(options, CAMPAIGN_FIELDS, rest), value: toBytes(value) };
}
