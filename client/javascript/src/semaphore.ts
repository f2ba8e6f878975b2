import { Queue } from "./queue.ts";
import { onAbort } from "./time.ts";

/** A counting semaphore that serves its waiters in order. */
export class Semaphore {
  #free: number;
  /** Each waiter returns whether it has taken the permit. */
  readonly #waiters = new Queue<() => boolean>();

  constructor(permits: number) {
    this.#free = permits;
  }

  /** Takes a permit if one is free. */
  tryAcquire(): boolean {
    if (this.#free === 0) return false;
    this.#free--;
    return true;
  }

  /** Waits for the release of a permit, after `tryAcquire` has failed. */
  wait(signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const detach = onAbort(signal, () => reject(signal?.reason));
      this.#waiters.push(() => {
        detach();
        resolve();
        return !signal?.aborted;
      });
    });
  }

  release(): void {
    while (this.#waiters.length > 0) {
      if (this.#waiters.shift()?.()) return;
    }
    this.#free++;
  }
}
