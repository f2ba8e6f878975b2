// Generated from ../src by `just _javascript-client`. Do not edit.
import { checkDefined, checkFields, checkKey, checkPrefix } from "./arguments.js";
import { entryOfRow } from "./entry.js";
import { InvalidArgumentError } from "./errors.js";
/** The most keys that a transaction reads from a range, or deletes in it. */ export const RANGE_KEYS_MAX = 10_000;
const RANGE_FIELDS = [
  "prefix",
  "start",
  "end"
];
export function pageOfRow({ values, next, range }) {
  return {
    entries: values.flatMap((row)=>entryOfRow(row) ?? []),
    next,
    range
  };
}
export function toRange(selection) {
  if (typeof selection === "string") return {
    prefix: checkPrefix(selection)
  };
  checkFields(selection, RANGE_FIELDS);
  const { prefix = "", start, end } = selection;
  return {
    prefix: checkPrefix(prefix),
    ...start !== undefined && start !== "" && {
      start: checkKey(start)
    },
    ...end !== undefined && {
      end: checkKey(end)
    }
  };
}
/** Returns the range of a deletion. An unset variable must not empty the database, so that needs `all`. */ export function toDeletedRange(selection, all) {
  const range = toRange(selection);
  if (typeof selection !== "string") checkDefined(selection, RANGE_FIELDS);
  if (range.prefix || range.start || range.end) return range;
  if (all === true) return {
    prefix: "",
    start: "\0"
  };
  throw new InvalidArgumentError("This range has all keys. To delete them, pass { all: true }.");
}
/** Compares keys in the server's order, that of their UTF-8. The operator `<` differs from it beyond U+FFFF. */ export function compareKeys(a, b) {
  const length = Math.min(a.length, b.length);
  for(let index = 0; index < length; index++){
    if (a[index] !== b[index]) return a.codePointAt(index) - b.codePointAt(index);
  }
  return a.length - b.length;
}
export function contains({ prefix = "", start, after, end, last }, key) {
  return key.startsWith(prefix) && (start === undefined || compareKeys(key, start) >= 0) && (after === undefined || compareKeys(key, after) > 0) && (end === undefined || compareKeys(key, end) < 0) && (last === undefined || compareKeys(key, last) <= 0);
}
/** Returns whether the ranges may have a key in common. `false` is certain. */ export function mayOverlap({ prefix: a = "" }, { prefix: b = "" }) {
  return a.startsWith(b) || b.startsWith(a);
}
