// Finds work in the result of a caller's function. It would run after the commit, or after the release of a lock.

import { kindOf } from "./arguments.ts";
import { InvalidArgumentError } from "./errors.ts";
import { nextTask } from "./time.ts";

/** The iterators that run no code of the caller. */
const PASSIVE_KINDS = ["Array Iterator", "Map Iterator", "Set Iterator", "String Iterator", "RegExp String Iterator"];

/** Refuses a lazy iterator. */
export function checkHasRun(result: unknown): void {
  const kind = kindOf(result);
  const isIterator = Symbol.iterator in Object(result) && typeof (result as Iterator<unknown>).next === "function";
  if (kind === "AsyncGenerator" || (isIterator && !PASSIVE_KINDS.includes(kind))) {
    throw new InvalidArgumentError(
      "The function has returned a generator or an iterator that has not run: use a loop.",
    );
  }
}

/** Refuses lazy iterators and pending promises at any depth. Throws the reason of a rejected promise. */
export async function checkHasFinished(result: unknown): Promise<void> {
  const promises = [];
  const parts = new Set([result]);
  for (const part of parts) {
    checkHasRun(part);
    if (typeof (part as PromiseLike<unknown> | undefined)?.then === "function") promises.push(part);
    for (const member of membersOf(part)) {
      if (typeof member === "object") parts.add(member);
    }
  }
  if (promises.length > 0 && !await Promise.race([Promise.all(promises), nextTask()])) {
    throw new InvalidArgumentError("The function has returned with work under way: await Promise.all of its promises.");
  }
}

/** Returns the content of a collection or a plain object. It calls no getter. */
function membersOf(value: unknown): Iterable<unknown> {
  const kind = kindOf(value);
  if (kind === "Array" || kind === "Set" || kind === "Map") return (value as Set<unknown>).values();
  const isPlain = kind === "Object" && Object.getPrototypeOf(Object.getPrototypeOf(value) ?? value) === null;
  return isPlain ? Object.values(Object.getOwnPropertyDescriptors(value)).map((property) => property.value) : [];
}
