// Generated from ../src by `just _javascript-client`. Do not edit.
// The server forgets an outcome after ten minutes. A later copy of the write would run again, and a later abort would
// deny its commit.
import { ageMs } from "./time.js";
/** The time for which the server keeps an outcome. */ export const OUTCOME_KEPT_MS = 600_000;
/** Beyond it the oldest write is dropped, and the caller alone answers for its age. */ const UNSETTLED_MAX = 65_536;
/** Returns whether another copy of a write may be sent. That leaves the copy five minutes to arrive. */ export function mayRepeat(firstSent) {
  return ageMs(firstSent) < OUTCOME_KEPT_MS / 2;
}
/** Returns whether the server certainly knows of the write, if it has committed. */ export function isRemembered(firstSent) {
  return ageMs(firstSent) < OUTCOME_KEPT_MS * 0.9;
}
/** The writes whose id the caller has got in an error, and may repeat or ask for. */ export class UnsettledWrites {
  #firstSent = new Map();
  add(id, firstSent) {
    this.#firstSent.set(id, firstSent);
    if (this.#firstSent.size > UNSETTLED_MAX) this.#firstSent.delete(this.#firstSent.keys().next().value);
  }
  firstSent(id) {
    return this.#firstSent.get(id);
  }
}
