// The holder's view of a time to live at the server, and its renewal in the background.

import { LeaseEndedError } from "./errors.ts";
import type { Settings } from "./settings.ts";
import { backoffMs, now, sleep, startTimer } from "./time.ts";

/** The holder gives up this fraction of the time to live early, since the server's clock may run faster. */
const CLOCK_MARGIN = 0.02;
const RETRY_DELAY_MS = 100;
const ATTEMPT_TIMEOUT_MS_MIN = 1000;

/** The time for which a session or a lock certainly lasts. */
export class Lease {
  readonly #name: string;
  readonly #ttlMs: number;
  readonly #controller = new AbortController();
  /** The start of the last successful request. The server counts the time to live from a later moment. */
  #renewedAt: number | undefined;
  #cancelTimer = () => {};

  /** `name` is the subject of the messages, such as "The session". */
  constructor(name: string, ttl: number) {
    this.#name = name;
    this.#ttlMs = ttl * 1000;
  }

  /** Aborts once the lease may have expired. It looks at the clock, since a busy process runs its timers late. */
  get signal(): AbortSignal {
    if (this.#leftMs <= 0) this.end("may have expired: no renewal has succeeded in time");
    return this.#controller.signal;
  }

  /** The time between two renewals. */
  get intervalMs(): number {
    return this.#ttlMs / 3;
  }

  /** The time until the next renewal. It is not positive if that is due. */
  get dueInMs(): number {
    return (this.#renewedAt ?? -Infinity) + this.intervalMs - now();
  }

  get #leftMs(): number {
    return (this.#renewedAt ?? Infinity) + this.#ttlMs * (1 - CLOCK_MARGIN) - now();
  }

  /** Returns the options of a renewal. It waits for no other call, and leaves an unresponsive node in time. */
  renewalOptions({ attemptTimeoutMs }: Settings): { priority: "high"; attemptTimeoutMs: number } {
    const shortMs = Math.max(this.#ttlMs / 4, ATTEMPT_TIMEOUT_MS_MIN);
    return { priority: "high", attemptTimeoutMs: Math.min(attemptTimeoutMs, shortMs) };
  }

  /** Records the creation by a request that began at `sentAt`. If that was slow, a renewal replaces it. */
  async begin(sentAt: number, renew: () => Promise<unknown>): Promise<void> {
    if (now() - sentAt < this.intervalMs) this.extend(sentAt);
    else await renew();
  }

  /** Records the success of a request that began at `sentAt`. */
  extend(sentAt: number): void {
    this.#renewedAt = Math.max(sentAt, this.#renewedAt ?? sentAt);
    this.#watchClock();
  }

  /** Ends the lease for good. `how` completes the sentence of the signal's reason. */
  end(how: string): void {
    this.#cancelTimer();
    if (!this.#controller.signal.aborted) this.#controller.abort(new LeaseEndedError(`${this.#name} ${how}.`));
  }

  /** Calls `renew` after each `delayMs()`, until the lease ends. That does not keep the process alive. */
  async keepAlive(renew: (signal: AbortSignal) => Promise<unknown>, delayMs = () => this.dueInMs): Promise<void> {
    const { signal } = this;
    for (let failures = 0;;) {
      const waitMs = failures > 0 ? backoffMs(failures - 1, RETRY_DELAY_MS, this.intervalMs / 4) : delayMs();
      await sleep(waitMs, signal, true);
      if (this.signal.aborted) return;
      failures = await renew(signal).then(() => 0, () => failures + 1);
    }
  }

  #watchClock(): void {
    this.#cancelTimer();
    if (!this.signal.aborted) this.#cancelTimer = startTimer(this.#leftMs, () => this.#watchClock(), true);
  }
}
