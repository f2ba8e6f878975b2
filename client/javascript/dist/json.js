// Generated from ../src by `just _javascript-client`. Do not edit.
import { kindOf } from "./arguments.js";
import { InvalidArgumentError } from "./errors.js";
const EXACT_KINDS = [
  "Null",
  "Boolean",
  "String",
  "Array",
  "Object"
];
/** Like `JSON.stringify`, but refuses values that it would turn into others, such as `NaN` or a `Map`. */ export function toJson(value) {
  let text;
  try {
    text = JSON.stringify(value, refuseInexact);
  } catch (cause) {
    throw new InvalidArgumentError(`The value is not JSON: ${cause.message}.`, {
      cause
    });
  }
  if (text === undefined) throw new InvalidArgumentError("The value is not JSON: it is undefined.");
  return text;
}
function refuseInexact(name, value) {
  // `value` is the result of any `toJSON`. That of the caller's own class is meant, unlike that of a Date or a Buffer.
  const given = this[name];
  if (typeof given === "object" && !EXACT_KINDS.includes(kindOf(given))) value = given;
  if (typeof value === "number" && isInexactInteger(String(value))) {
    throw new TypeError(`it contains ${BigInt(value)}, which would become ${value}`);
  }
  if (Number.isFinite(value) || EXACT_KINDS.includes(kindOf(value))) return value;
  // A property that is left out is still `undefined` for its reader.
  if (value === undefined && !Array.isArray(this)) return value;
  throw new TypeError(`it contains ${typeof value === "number" ? value : kindOf(value)}`);
}
/** Like `JSON.parse`, but refuses integers that a number would change. */ export function fromJson(found) {
  if (!found) return null;
  const { key, text } = found;
  const value = JSON.parse(text);
  if (!/\d{16}/.test(text)) return value;
  for (const [token] of text.replace(/\\./g, "").matchAll(/"[^"]*"|\d[\d.eE+-]*/g)){
    if (isInexactInteger(token)) {
      throw new RangeError(`The JSON of ${JSON.stringify(key)} has an integer too large for a number: parse its text.`);
    }
  }
  return value;
}
/** Returns whether `token` is an integer that a number would round, or write back with other digits. */ function isInexactInteger(token) {
  return /^-?\d{16,}$/.test(token) && (String(Number(token)) !== token || BigInt(Number(token)) !== BigInt(token));
}
