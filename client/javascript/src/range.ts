import { checkDefined, checkFields, checkKey, checkPrefix } from "./arguments.ts";
import { type Entry, entryOfRow, type Row } from "./entry.ts";
import { InvalidArgumentError } from "./errors.ts";

/** The keys that have the prefix and lie within the bounds. */
export interface KeyRange {
  readonly prefix?: string;
  /** The inclusive lower bound. The empty string precedes all keys. */
  readonly start?: string;
  /** The exclusive upper bound. */
  readonly end?: string;
}

/** A range, or the prefix of one. */
export type Selection = string | KeyRange;

/** A range with all bounds that a transaction may name. */
export interface Bounds extends KeyRange {
  /** The exclusive lower bound. In a read with `reverse` it is the exclusive upper bound. */
  readonly after?: string;
  /** The inclusive upper bound. */
  readonly last?: string;
}

/** The range that a page covers. As a check, it holds while the range has the same keys and versions. */
export interface VersionedRange extends Bounds {
  /** `null` for a range without keys. */
  readonly version: string | null;
}

/** Keys with their values, at one moment. */
export interface Page {
  readonly entries: Entry[];
  /** The `after` of the next page, or `null` at the end of the range. */
  readonly next: string | null;
  readonly range: VersionedRange;
}

/** A page in a JSON response. */
export interface PageRow {
  readonly values: readonly Row[];
  readonly next: string | null;
  readonly range: VersionedRange;
}

/** The most keys that a transaction reads from a range, or deletes in it. */
export const RANGE_KEYS_MAX = 10_000;
const RANGE_FIELDS = ["prefix", "start", "end"];

export function pageOfRow({ values, next, range }: PageRow): Page {
  return { entries: values.flatMap((row) => entryOfRow(row) ?? []), next, range };
}

export function toRange(selection: Selection): KeyRange {
  if (typeof selection === "string") return { prefix: checkPrefix(selection) };
  checkFields(selection, RANGE_FIELDS);
  const { prefix = "", start, end } = selection;
  return {
    prefix: checkPrefix(prefix),
    ...(start !== undefined && start !== "" && { start: checkKey(start) }),
    ...(end !== undefined && { end: checkKey(end) }),
  };
}

/** Returns the range of a deletion. An unset variable must not empty the database, so that needs `all`. */
export function toDeletedRange(selection: Selection, all: boolean | undefined): KeyRange {
  const range = toRange(selection);
  if (typeof selection !== "string") checkDefined(selection, RANGE_FIELDS);
  if (range.prefix || range.start || range.end) return range;
  if (all === true) return { prefix: "", start: "\0" };
  throw new InvalidArgumentError("This range has all keys. To delete them, pass { all: true }.");
}

/** Compares keys in the server's order, that of their UTF-8. The operator `<` differs from it beyond U+FFFF. */
export function compareKeys(a: string, b: string): number {
  const length = Math.min(a.length, b.length);
  for (let index = 0; index < length; index++) {
    if (a[index] !== b[index]) return a.codePointAt(index)! - b.codePointAt(index)!;
  }
  return a.length - b.length;
}

export function contains({ prefix = "", start, after, end, last }: Bounds, key: string): boolean {
  return key.startsWith(prefix) &&
    (start === undefined || compareKeys(key, start) >= 0) &&
    (after === undefined || compareKeys(key, after) > 0) &&
    (end === undefined || compareKeys(key, end) < 0) &&
    (last === undefined || compareKeys(key, last) <= 0);
}

/** Returns whether the ranges may have a key in common. `false` is certain. */
export function mayOverlap({ prefix: a = "" }: KeyRange, { prefix: b = "" }: KeyRange): boolean {
  return a.startsWith(b) || b.startsWith(a);
}
