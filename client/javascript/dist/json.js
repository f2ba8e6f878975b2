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
function refuseInexact(_name, value) {
  if (Number.isFinite(value) || EXACT_KINDS.includes(kindOf(value))) return value;
  // A property that is left out is still `undefined` for its reader.
  if (value === undefined && !Array.isArray(this)) return value;
  throw new TypeError(`it contains ${typeof value === "number" ? value : kindOf(value)}`);
}
