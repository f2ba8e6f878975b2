// Waits for changes of one key: by a watch where that is possible, and else by polling.

import type { Client } from "./client.ts";
import { backoffMs, childController, sleep } from "./time.ts";
import { isBrowser } from "./transport.ts";
import type { Change } from "./watch.ts";

const POLL_DELAY_MS_MIN = 6;
const POLL_DELAY_MS_MAX = 100;
/** The longest wait for an event. It bounds the delay that a stalled watch causes. */
const WATCH_WAIT_MS_MAX = 5000;
/** The time of polling after a failed watch. */
const WATCH_RETRY_DELAY_MS = 10_000;

/** Tells its caller when to read a key again. No change after the caller's last read is missed. */
export class KeyWaiter {
  readonly #client: Client;
  readonly #key: string;
  readonly #isAwaited: (change: Change) => boolean;
  readonly #signal: AbortSignal;
  /** Aborts when the key may have changed since the last wait. */
  #changed: AbortController;
  #isWatching = false;
  #waits = 0;

  /** The waiter sends nothing before its first wait. Abort `signal` to end its watch. */
  constructor(client: Client, key: string, isAwaited: (change: Change) => boolean, signal: AbortSignal) {
    this.#client = client;
    this.#key = key;
    this.#isAwaited = isAwaited;
    this.#signal = signal;
    this.#changed = childController(signal);
  }

  /** Returns when the key may have changed, after `limitMs` at the latest. */
  async wait(limitMs = Infinity): Promise<void> {
    // Six watches would take all connections of a page, also those that its holders renew by.
    if (this.#waits === 0 && !isBrowser) void this.#watch();
    const pollMs = backoffMs(this.#waits++, POLL_DELAY_MS_MIN, POLL_DELAY_MS_MAX);
    await sleep(Math.min(limitMs, this.#isWatching ? WATCH_WAIT_MS_MAX : pollMs), this.#changed.signal);
    this.#signal.throwIfAborted();
    if (this.#changed.signal.aborted) this.#changed = childController(this.#signal);
  }

  async #watch(): Promise<void> {
    const signal = this.#signal;
    const onOutage = (error: Error) => {
      throw error;
    };
    while (!signal.aborted) {
      try {
        const watch = await this.#client.watchKey(this.#key, { signal, onOutage });
        // The watch lacks the changes between the caller's last read and now.
        this.#setWatching(true);
        for await (const { changes } of watch) {
          if (changes.some(this.#isAwaited)) this.#changed.abort();
        }
      } catch {
        // The server, the token or a proxy allows no watch. The caller's reads report any other failure.
      }
      this.#setWatching(false);
      await sleep(WATCH_RETRY_DELAY_MS, signal, true);
    }
  }

  #setWatching(isWatching: boolean): void {
    this.#isWatching = isWatching;
    this.#changed.abort();
  }
}
