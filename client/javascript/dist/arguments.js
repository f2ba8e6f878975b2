// Generated from ../src by `just _javascript-client`. Do not edit.
// Checks of arguments. Callers without types must not get a write that they did not mean.
import { encodeUtf8, encodeUtf8Pooled } from "./bytes.js";
import { InvalidArgumentError } from "./errors.js";
import { warnOnce } from "./warnings.js";
export const KEY_BYTES_MAX = 1024;
export const VALUE_BYTES_MAX = 4 * 1024 * 1024;
const TTL_MAX = 2 ** 32 - 1;
const LONE_SURROGATE = /\p{Surrogate}/u;
/** The type of the options that no other check covers. The string "false" must not count as true. */ const OPTION_TYPES = new Map([
  ..."all bigint consistent exists guard initial keepAlive keepTtl mayResend reload reverse".split(" ").map((name)=>[
      name,
      "boolean"
    ]),
  ...[
    "after",
    "ifVersion",
    "tokenFile",
    "version"
  ].map((name)=>[
      name,
      "string"
    ]),
  ...[
    "fetch",
    "onOutage"
  ].map((name)=>[
      name,
      "function"
    ])
]);
/** Returns the built-in kind of a value, such as `Object`, `Map` or `Promise`. */ export function kindOf(value) {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}
function checkText(text, what) {
  if (typeof text !== "string") throw new InvalidArgumentError(`${what} must be a string, not ${typeof text}.`);
  if (LONE_SURROGATE.test(text)) {
    throw new InvalidArgumentError(`${what} has a lone surrogate, which UTF-8 cannot hold.`, {
      code: "invalid_utf8"
    });
  }
  return text;
}
export function checkPrefix(prefix, what = "A prefix") {
  const text = checkText(prefix, what);
  if (text.length * 3 > KEY_BYTES_MAX && encodeUtf8(text).length > KEY_BYTES_MAX) {
    throw new InvalidArgumentError(`${what} has at most ${KEY_BYTES_MAX} bytes of UTF-8.`, {
      code: "key_too_long"
    });
  }
  return text;
}
/** Returns whether a valid prefix is also a key. */ export function isKey(prefix) {
  return prefix !== "" && prefix !== "." && prefix !== "..";
}
export function checkKey(key) {
  const text = checkPrefix(key, "A key");
  if (!isKey(text)) throw new InvalidArgumentError(`"${text}" is not a legal key.`, {
    code: "invalid_key"
  });
  return text;
}
export function toKeys(keys) {
  // A string is an iterable of its characters.
  if (typeof keys === "string") throw new InvalidArgumentError("Expected a list of keys, not one string.");
  if (!keys?.[Symbol.iterator]) throw new InvalidArgumentError(`Expected a list of keys, not ${kindOf(keys)}.`);
  return Array.from(keys, checkKey);
}
export function keyPath(key) {
  return `/keys/${encodeURIComponent(checkKey(key))}`;
}
/** Checks a value. The result may share its memory with other bytes. */ export function toBytes(value) {
  let bytes;
  if (typeof value === "string") bytes = encodeUtf8Pooled(checkText(value, "The value"));
  else if (ArrayBuffer.isView(value)) bytes = new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  else {
    throw new InvalidArgumentError(`A value must be a string or a Uint8Array, not ${typeof value}. Convert it by String or JSON.stringify.`);
  }
  if (bytes.length > VALUE_BYTES_MAX) {
    const message = `A value has at most ${VALUE_BYTES_MAX} bytes, not ${bytes.length}.`;
    throw new InvalidArgumentError(message, {
      code: "value_too_large"
    });
  }
  return bytes;
}
/** Like `toBytes`, but later changes of `value` do not reach the result. */ export function toOwnBytes(value) {
  return typeof value === "string" ? toBytes(value) : new Uint8Array(toBytes(value));
}
export function isInteger64(number) {
  return BigInt.asIntN(64, number) === number;
}
export function toInteger(number) {
  if (typeof number === "number" && Number.isSafeInteger(number)) return BigInt(number);
  if (typeof number === "bigint" && isInteger64(number)) return number;
  throw new InvalidArgumentError(`${String(number)} is neither a safe integer nor a bigint of 64 bits.`);
}
/** Checks a time to live. A fraction is rounded up, with one warning for the process. */ export function toTtl(seconds) {
  if (!(typeof seconds === "number" && seconds > 0 && seconds <= TTL_MAX)) {
    throw new InvalidArgumentError(`A ttl is a number of seconds from 1 to ${TTL_MAX}, not ${String(seconds)}.`);
  }
  if (!Number.isInteger(seconds)) {
    warnOnce("rounded ttl", `the ttl ${seconds} is rounded up to ${Math.ceil(seconds)}. Pass whole seconds.`);
  }
  return Math.ceil(seconds);
}
export function checkCount(name, count, least, most = Infinity) {
  if ((Number.isInteger(count) || count === Infinity) && count >= least && count <= most) return count;
  throw new InvalidArgumentError(`${name} must be a whole number from ${least} to ${most}, not ${String(count)}.`);
}
/** Checks the id of a write. */ export function checkId(id) {
  if (typeof id === "string" && /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(id)) return id;
  throw new InvalidArgumentError("The id of a write must be a UUID, such as one of newId().");
}
/** Checks the id of a session or a snapshot. */ export function checkHandle(id, what) {
  if (typeof id === "string" && /^[\da-f]{32}$/.test(id)) return id;
  throw new InvalidArgumentError(`The id of a ${what} has 32 hexadecimal digits.`);
}
/**
 * Refuses unknown fields, and those of a wrong type: a misspelt condition or bound would widen a write. If `object` is
 * the last argument of a call, `rest` has the arguments behind it.
 */
export function checkFields(object, names, rest) {
  if (rest) checkNoMore(rest);
  if (Object.prototype.toString.call(object) !== "[object Object]") {
    throw new InvalidArgumentError(`Expected an object with some of: ${names.join(", ")}.`);
  }
  for (const name of Object.keys(object)){
    if (!names.includes(name)) {
      throw new InvalidArgumentError(`"${name}" is unknown here. The fields are: ${names.join(", ")}.`);
    }
    const value = object[name];
    if (value !== undefined && value !== null) checkType(name, value);
  }
  return object;
}
function checkType(name, value) {
  const expected = OPTION_TYPES.get(name);
  const actual = typeof value;
  if (expected && expected !== actual) throw new InvalidArgumentError(`${name} must be a ${expected}, not ${actual}.`);
  if (name === "signal" && typeof value.throwIfAborted !== "function") {
    throw new InvalidArgumentError(`signal must be an AbortSignal, not ${kindOf(value)}.`);
  }
}
/** Returns the signal of a call that has no other option. */ export function signalOf(options, rest) {
  if (rest) checkNoMore(rest);
  return options === undefined ? undefined : checkFields(options, [
    "signal"
  ]).signal;
}
/** Refuses the arguments behind the last one that a call takes. */ export function checkNoMore(rest) {
  if (rest.some((argument)=>argument !== undefined)) {
    throw new InvalidArgumentError("This call has too many arguments. It takes no options, or all in one object.");
  }
}
/** Refuses fields that are present but `undefined`: an unset variable must not drop a bound or a condition. */ export function checkDefined(object, names) {
  const unset = names.find((name)=>name in object && object[name] === undefined);
  if (unset) throw new InvalidArgumentError(`${unset} is undefined. Give it a value, or leave it out.`);
}
