import { now } from "./time.ts";

/** The time for which an endpoint gets no calls after a failure, while another one works. */
const AVOIDED_MS = 30_000;

/** Spreads calls over the endpoints in turn, and avoids those that have just failed. */
export class Endpoints {
  readonly #all: readonly string[];
  readonly #avoidedUntil = new Map<string, number>();
  readonly #rotates: boolean;
  #next = 0;

  /** Without `rotates`, calls stay with one endpoint until it fails. */
  constructor(all: readonly string[], rotates: boolean) {
    this.#all = all;
    this.#rotates = rotates;
  }

  /**
   * Returns the endpoint of an attempt. `tried` has those that have failed this call, and must leave one. It prefers
   * `leader`. After a failure, a leader must first serve a call in its regular turn.
   */
  choose(tried: readonly string[], leader?: string): string {
    if (leader && !this.#avoidedUntil.has(leader)) return leader;
    let fallback: number | undefined;
    for (let step = 0; step < this.#all.length; step++) {
      const index = (this.#next + step) % this.#all.length;
      if (tried.includes(this.#all[index])) continue;
      if (this.#admits(this.#all[index])) return this.#take(index);
      fallback ??= index;
    }
    return this.#take(fallback!);
  }

  #take(index: number): string {
    this.#next = this.#rotates ? index + 1 : index;
    return this.#all[index];
  }

  avoid(endpoint: string): void {
    this.#avoidedUntil.set(endpoint, now() + AVOIDED_MS);
  }

  /** Records that an endpoint has responded. */
  restore(endpoint: string): void {
    this.#avoidedUntil.delete(endpoint);
  }

  /** After its time an avoided endpoint gets one call. The others stay away until that has succeeded. */
  #admits(endpoint: string): boolean {
    const until = this.#avoidedUntil.get(endpoint);
    if (until === undefined) return true;
    if (now() < until) return false;
    this.avoid(endpoint);
    return true;
  }
}
