import { kindOf } from "./arguments.ts";
import { InvalidArgumentError } from "./errors.ts";

const EXACT_KINDS = ["Null", "Boolean", "String", "Array", "Object"];

/** Like `JSON.stringify`, but refuses values that it would turn into others, such as `NaN` or a `Map`. */
export function toJson(value: unknown): string {
  let text: string | undefined;
  try {
    text = JSON.stringify(value, refuseInexact);
  } catch (cause) {
    throw new InvalidArgumentError(`The value is not JSON: ${(cause as Error).message}.`, { cause });
  }
  if (text === undefined) throw new InvalidArgumentError("The value is not JSON: it is undefined.");
  return text;
}

function refuseInexact(this: unknown, _name: string, value: unknown): unknown {
  if (Number.isFinite(value) || EXACT_KINDS.includes(kindOf(value))) return value;
  // A property that is left out is still `undefined` for its reader.
  if (value === undefined && !Array.isArray(this)) return value;
  throw new TypeError(`it contains ${typeof value === "number" ? value : kindOf(value)}`);
}
