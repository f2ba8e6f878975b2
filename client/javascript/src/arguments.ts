// Checks of arguments. Callers without types must not get a write that they did not mean.

import { encodeUtf8 } from "./bytes.ts";
import { InvalidArgumentError } from "./errors.ts";

/** A value to write. A string is stored as UTF-8. */
export type Value = string | Uint8Array;

/** A signed integer of 64 bits. Beyond `Number.MAX_SAFE_INTEGER` it must be a `bigint`. */
export type Integer = number | bigint;

/** The options of every call. */
export interface CallOptions {
  /**
   * Cancels the call, which then rejects with the signal's reason and has written nothing. A write that was sent
   * is aborted at the server first. If that comes too late, the call succeeds.
   */
  readonly signal?: AbortSignal;
}

export const KEY_BYTES_MAX = 1024;
const VALUE_BYTES_MAX = 4 * 1024 * 1024;
const TTL_MAX = 2 ** 32 - 1;
const LONE_SURROGATE = /\p{Surrogate}/u;

function checkText(text: unknown, what: string): string {
  if (typeof text !== "string") throw new InvalidArgumentError(`${what} must be a string, not ${typeof text}.`);
  if (LONE_SURROGATE.test(text)) {
    throw new InvalidArgumentError(`${what} has a lone surrogate, which UTF-8 cannot hold.`, { code: "invalid_utf8" });
  }
  return text;
}

export function checkPrefix(prefix: unknown, what = "A prefix"): string {
  const text = checkText(prefix, what);
  if (text.length * 3 > KEY_BYTES_MAX && encodeUtf8(text).length > KEY_BYTES_MAX) {
    throw new InvalidArgumentError(`${what} has at most ${KEY_BYTES_MAX} bytes of UTF-8.`, { code: "key_too_long" });
  }
  return text;
}

/** Returns whether a valid prefix is also a key. */
export function isKey(prefix: string): boolean {
  return prefix !== "" && prefix !== "." && prefix !== "..";
}

export function checkKey(key: unknown): string {
  const text = checkPrefix(key, "A key");
  if (!isKey(text)) throw new InvalidArgumentError(`"${text}" is not a legal key.`, { code: "invalid_key" });
  return text;
}

export function toKeys(keys: Iterable<string>): string[] {
  // A string is an iterable of its characters.
  if (typeof keys === "string") throw new InvalidArgumentError("Expected a list of keys, not one string.");
  return Array.from(keys, checkKey);
}

export function keyPath(key: string): string {
  return `/keys/${encodeURIComponent(checkKey(key))}`;
}

export function toBytes(value: unknown): Uint8Array {
  let bytes: Uint8Array;
  if (typeof value === "string") bytes = encodeUtf8(checkText(value, "The value"));
  // Unlike `instanceof`, this accepts the arrays of other realms, such as those of Jest's sandbox.
  else if (ArrayBuffer.isView(value)) bytes = new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  else {
    throw new InvalidArgumentError(
      `A value must be a string or a Uint8Array, not ${typeof value}. Convert it by String or JSON.stringify.`,
    );
  }
  if (bytes.length > VALUE_BYTES_MAX) {
    const message = `A value has at most ${VALUE_BYTES_MAX} bytes, not ${bytes.length}.`;
    throw new InvalidArgumentError(message, { code: "value_too_large" });
  }
  return bytes;
}

export function toInteger(number: unknown): bigint {
  if (typeof number === "number" && Number.isSafeInteger(number)) return BigInt(number);
  if (typeof number === "bigint" && BigInt.asIntN(64, number) === number) return number;
  throw new InvalidArgumentError(`${String(number)} is neither a safe integer nor a bigint of 64 bits.`);
}

/** Rounds a time to live up to whole seconds. */
export function toTtl(seconds: unknown): number {
  if (typeof seconds === "number" && seconds > 0 && seconds <= TTL_MAX) return Math.ceil(seconds);
  throw new InvalidArgumentError(`A ttl is a number of seconds above 0 and up to ${TTL_MAX}, not ${String(seconds)}.`);
}

export function checkCount(name: string, count: number, least: number, most = Infinity): number {
  if ((Number.isInteger(count) || count === Infinity) && count >= least && count <= most) return count;
  throw new InvalidArgumentError(`${name} must be a whole number from ${least} to ${most}, not ${String(count)}.`);
}

/** Checks the id of a write. */
export function checkId(id: unknown): string {
  if (typeof id === "string" && /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(id)) return id;
  throw new InvalidArgumentError("The id of a write must be a UUID, such as one of newId().");
}

/** Checks the id of a session or a snapshot. */
export function checkHandle(id: unknown, what: string): string {
  if (typeof id === "string" && /^[\da-f]{32}$/.test(id)) return id;
  throw new InvalidArgumentError(`The id of a ${what} has 32 hexadecimal digits.`);
}

/** Refuses unknown fields: a misspelt condition or bound would widen a write. */
export function checkFields(object: unknown, names: readonly string[]): void {
  if (typeof object !== "object" || object === null) {
    throw new InvalidArgumentError(`Expected an object with some of: ${names.join(", ")}.`);
  }
  const unknown = Object.keys(object).find((name) => !names.includes(name));
  if (unknown !== undefined) {
    throw new InvalidArgumentError(`"${unknown}" is unknown here. The fields are: ${names.join(", ")}.`);
  }
}
