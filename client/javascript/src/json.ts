import { kindOf } from "./arguments.ts";
import { jsonTextOf, type KeyValue } from "./entry.ts";
import { InvalidArgumentError } from "./errors.ts";

const EXACT_KINDS = ["Null", "Boolean", "String", "Array", "Object"];
/** Matches every text that has an inexact integer or an infinite number, and few others. */
const LARGE_NUMBER = /\d{16}|\d[eE]\+?\d{3,}\s*([,\]}]|$)/;
const LONE_SURROGATE_ESCAPE = /\\ud[89ab]..(?!\\ud[c-f])|(?<!\\ud[89ab]..)\\ud[c-f]/i;
/** Every decimal number with this many digits comes back from a double unchanged. */
const DOUBLE_DIGITS = 15;

/** Like `JSON.stringify`, but refuses values that it would turn into others, such as `NaN` or a `Map`. */
export function toJson(value: unknown): string {
  let text: string | undefined;
  try {
    text = JSON.stringify(value, refuseInexact);
  } catch (cause) {
    throw new InvalidArgumentError(`The value is not JSON: ${(cause as Error).message}.`, { cause });
  }
  if (text === undefined) throw new InvalidArgumentError("The value is not JSON: it is undefined.");
  if (hasLoneSurrogate(text)) {
    throw new InvalidArgumentError("The value has a lone surrogate, which UTF-8 cannot hold.", {
      code: "invalid_utf8",
    });
  }
  // Without an exponent, other languages would read 6.02214e20 as an integer that differs from it.
  let [exact, end] = ["", 0];
  for (const { 0: token, index } of largeNumbers(text)) {
    if (!isInexactInteger(token)) continue;
    exact += text.slice(end, index) + Number(token).toExponential();
    end = index + token.length;
  }
  return exact + text.slice(end);
}

function refuseInexact(this: Record<string, unknown>, name: string, value: unknown): unknown {
  // `value` is the result of any `toJSON`. That of the caller's own class is meant, unlike that of a Date or a Buffer.
  const given = this[name];
  if (typeof given === "object" && !EXACT_KINDS.includes(kindOf(given))) value = given;
  if (typeof value === "number" && mayBeRoundedInteger(value)) {
    throw new TypeError(`it contains ${BigInt(value)}, which would become ${value}`);
  }
  if (Number.isFinite(value) || EXACT_KINDS.includes(kindOf(value))) return value;
  // A property that is left out is still `undefined` for its reader.
  if (value === undefined && !Array.isArray(this)) return value;
  throw new TypeError(`it contains ${typeof value === "number" ? value : kindOf(value)}`);
}

/** Like `JSON.parse`, but refuses values that would change, or that the other clients refuse. */
export function fromJson<T>(found: KeyValue | null): T | null {
  if (!found) return null;
  const text = jsonTextOf(found);
  const value = JSON.parse(text);
  const refuse = (what: string) =>
    new RangeError(`The JSON of ${JSON.stringify(found.key)} has ${what}: parse its text.`);
  if (hasLoneSurrogate(text)) throw refuse("a lone surrogate");
  for (const [token] of largeNumbers(text)) {
    if (isInexactInteger(token)) throw refuse("an integer too large for a number");
    if (!Number.isFinite(Number(token))) throw refuse("a number that would become Infinity");
  }
  return value;
}

/** Returns the numbers of valid JSON without their signs, or none if it has no large number. */
function largeNumbers(text: string): RegExpExecArray[] {
  if (!LARGE_NUMBER.test(text)) return [];
  const tokens = text.replace(/\\./g, "__").matchAll(/"[^"]*"|\d[\d.eE+-]*/g);
  return [...tokens].filter(([token]) => !token.startsWith('"'));
}

function hasLoneSurrogate(text: string): boolean {
  return text.includes("\\u") && LONE_SURROGATE_ESCAPE.test(text.replaceAll("\\\\", "__"));
}

/** Returns whether a number may be an id of 64 bits that has lost its last digits, such as `2 ** 60`. */
function mayBeRoundedInteger(number: number): boolean {
  return isInexactInteger(String(number)) && Math.abs(number) < 2 ** 64 &&
    Number(number.toPrecision(DOUBLE_DIGITS)) !== number;
}

/** Returns whether `token` is an integer that a number would round, or write back with other digits. */
function isInexactInteger(token: string): boolean {
  return /^-?\d{16,}$/.test(token) && (String(Number(token)) !== token || BigInt(Number(token)) !== BigInt(token));
}
