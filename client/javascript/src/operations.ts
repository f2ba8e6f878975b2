// The checks, reads and writes of a transaction, and their form in JSON.

import {
  checkDefined,
  checkFields,
  checkHandle,
  checkKey,
  checkPrefix,
  type Integer,
  isKey,
  toBytes,
  toInteger,
  toTtl,
  type Value,
} from "./arguments.ts";
import { encodeBase64 } from "./bytes.ts";
import { type Entry, entryOfRow, type Row } from "./entry.ts";
import { InvalidArgumentError, type Problem } from "./errors.ts";
import type { Target } from "./failed_attempts.ts";
import { type Bounds, type Page, pageOfRow, type PageRow, type VersionedRange } from "./range.ts";
import { Failure, readJson } from "./response.ts";
import type { HttpResponse } from "./transport.ts";

/** A session, or its id. */
export type SessionLike = string | { readonly id: string };

/** A requirement that holds before the writes. For `atLeast` and `atMost`, a key without a value counts as 0. */
export type Check =
  | { readonly key: string; readonly version: string | null }
  | { readonly key: string; readonly exists: boolean }
  | { readonly key: string; readonly value: Value }
  | { readonly key: string; readonly atLeast: Integer; readonly atMost?: Integer }
  | { readonly key: string; readonly atMost: Integer }
  | VersionedRange
  | Bounds & { readonly countAtMost: Integer }
  | { readonly session: SessionLike };

/** A key, or a range. Without `limit` the whole range is read, which has at most 10,000 keys. */
export type Read = string | Bounds & { readonly limit?: number; readonly reverse?: boolean };

/** The end of a key that is written. With both options, the earlier end counts. */
export interface Lifetime {
  /** The seconds until the key expires. A put without it removes an expiry, and an update keeps one. */
  readonly ttl?: number;
  /** The session whose end deletes the key. */
  readonly session?: SessionLike;
}

/** The end of a key that is put. */
export interface PutLifetime extends Lifetime {
  /**
   * Keeps the key's expiry. `ttl` is then for a key without an expiry. A key of a session needs its `session`, or the
   * put is refused.
   */
  readonly keepTtl?: boolean;
}

/** A write of a transaction. */
export type Write =
  | PutLifetime & { readonly op: "put"; readonly key: string; readonly value: Value }
  | Lifetime & { readonly op: "put" | "append"; readonly key: string; readonly value: Value }
  | Lifetime & { readonly op: "add" | "max"; readonly key: string; readonly number: Integer }
  | { readonly op: "delete" | "persist"; readonly key: string }
  | { readonly op: "ttl"; readonly key: string; readonly ttl: number }
  | Bounds & { readonly op: "delete" };

/** A transaction in one request. Each list names a key at most once. */
export interface Operations {
  readonly checks?: readonly Check[];
  readonly reads?: readonly Read[];
  readonly writes?: readonly Write[];
}

/** A committed transaction. */
export interface Committed {
  /** `undefined` if the transaction has needed no request. */
  readonly id: string | undefined;
  /** The new version of each key with a new value. */
  readonly versions: Map<string, string>;
  /** The keys that were read, in their order, as they were before the writes. */
  readonly entries: (Entry | null)[];
  /** The ranges that were read, in their order. */
  readonly pages: Page[];
  /** The new value of each key of an `add`, `append` or `max`. */
  readonly results: Map<string, Entry>;
  /** The number of keys in each deleted range. */
  readonly deleted: number[];
  /** Whether the four fields above are empty: the response was a repeated one, and they were not retained. */
  readonly resultsOmitted: boolean;
}

/** Valid operations. */
export interface EncodedOperations {
  /** The lists as members of a JSON object, without the braces. */
  readonly members: string;
  readonly hasWrites: boolean;
  readonly readCount: number;
  /** The key whose shard keeps the outcome. */
  readonly home: string;
  /** Returns the target of the operation that the server blames, or else the only key. */
  readonly targetOf: (problem: Problem | undefined) => Target | undefined;
}

const encodeKey = (key: unknown) => JSON.stringify(checkKey(key));

/** The name of each field in JSON, and the function that checks and encodes it. The server checks their combinations. */
const FIELDS: Readonly<Record<string, readonly [string, (value: unknown) => string | Integer]>> = {
  op: ["op", JSON.stringify],
  key: ["key", encodeKey],
  prefix: ["prefix", (prefix) => JSON.stringify(checkPrefix(prefix))],
  start: ["start", encodeKey],
  after: ["after", encodeKey],
  end: ["end", encodeKey],
  last: ["last", encodeKey],
  version: ["version", JSON.stringify],
  exists: ["exists", JSON.stringify],
  reverse: ["reverse", JSON.stringify],
  value: ["value", (value) => `"${encodeBase64(toBytes(value))}"`],
  number: ["number", toInteger],
  atLeast: ["at_least", toInteger],
  atMost: ["at_most", toInteger],
  countAtMost: ["count_at_most", toInteger],
  limit: ["limit", toInteger],
  ttl: ["ttl", toTtl],
  keepTtl: ["keep_ttl", JSON.stringify],
  session: ["session", (session) => `"${sessionId(session)}"`],
};

const TARGET = ["key", "prefix", "start", "after", "end", "last"];
const CONDITIONS = ["version", "exists", "value", "atLeast", "atMost", "countAtMost", "session"];
const CHECK_FIELDS = [...TARGET, ...CONDITIONS];
const READ_FIELDS = [...TARGET, "limit", "reverse"];
const WRITE_FIELDS = [...TARGET, "op", "value", "number", "ttl", "keepTtl", "session"];

type Fields = { readonly key?: string; readonly prefix?: string; readonly session?: SessionLike };

export function sessionId(session: unknown): string {
  return checkHandle(typeof session === "string" ? session : (session as { id?: string } | null)?.id, "session");
}

export function encodeOperations(operations: Operations): EncodedOperations {
  checkFields(operations, ["checks", "reads", "writes"]);
  const { checks = [], writes = [] } = operations;
  if (!Array.isArray(checks) || !Array.isArray(operations.reads ?? []) || !Array.isArray(writes)) {
    throw new InvalidArgumentError("checks, reads and writes must be arrays.");
  }
  const reads = (operations.reads ?? []).map((read) => typeof read === "string" ? { key: read } : read);
  if (checks.length + reads.length + writes.length === 0) {
    throw new InvalidArgumentError("A transaction needs a check, a read or a write.", { code: "empty_transaction" });
  }
  const members = `"checks":[${encodeRows(checks, CHECK_FIELDS)}],"reads":[${encodeRows(reads, READ_FIELDS)}],` +
    `"writes":[${encodeRows(writes, WRITE_FIELDS)}]`;
  for (const check of checks) checkDefined(check, CONDITIONS);
  for (const write of writes) {
    if (write.key === undefined) checkDefined(write, TARGET);
  }
  const home = homeOf(checks, reads, writes);
  const targetOf = (problem: Problem | undefined) => blamedTarget({ checks, reads, writes }, problem);
  return { members, hasWrites: writes.length > 0, readCount: reads.length, home, targetOf };
}

function blamedTarget(lists: Record<string, readonly Fields[]>, problem: Problem | undefined): Target | undefined {
  const [, list, index] = /^(checks|reads|writes)\[(\d+)\]/.exec(String(problem?.at)) ?? [];
  if (list) return lists[list][Number(index)];
  if (problem?.failed?.length) return problem.failed[0];
  const keys = new Set(Object.values(lists).flat().map(({ key }) => key));
  return keys.size === 1 ? { key: [...keys][0] } : undefined;
}

/** Refuses "at least 0" as the only check of a key that the commit subtracts from. It sees the key before that. */
export function checkZeroBounds({ checks = [], writes = [] }: Operations): void {
  for (const check of checks) {
    if (!("atLeast" in check) || Number(check.atLeast) !== 0) continue;
    const write = writes.find((write) => write.op === "add" && write.key === check.key);
    if (!write || !("number" in write) || write.number >= 0) continue;
    if (checks.some((other) => other !== check && "key" in other && other.key === check.key)) continue;
    throw new InvalidArgumentError(
      `The checks of commit see ${JSON.stringify(check.key)} before its writes, so atLeast: 0 lets it fall below 0. ` +
        `Nothing was written. Check atLeast: ${-write.number}, or call tx.requireAtLeast in a transaction.`,
    );
  }
}

function encodeRows(rows: readonly object[], names: readonly string[]): string {
  let list = "";
  for (const row of rows) list += (list && ",") + encodeRow(row, names);
  return list;
}

function encodeRow(row: object, names: readonly string[]): string {
  checkFields(row, names);
  let members = "";
  for (const field of Object.keys(row)) {
    const given = row[field as keyof object];
    // An older server does not know `keep_ttl`, not even as false.
    if (given === undefined || (field === "keepTtl" && !given)) continue;
    // The server takes only keys as bounds. An empty prefix also makes a range without a lower bound.
    if (field === "start" && given === "") {
      if ((row as Fields).prefix === undefined) members += `${members && ","}"prefix":""`;
      continue;
    }
    const [name, encode] = FIELDS[field];
    members += `${members && ","}"${name}":${encode(given)}`;
  }
  return `{${members}}`;
}

function homeOf(checks: readonly Fields[], reads: readonly Fields[], writes: readonly Fields[]): string {
  const hasKey = ({ key, session }: Fields) => key !== undefined || session !== undefined;
  const row = writes.find(hasKey) ?? checks.find(hasKey) ?? reads.find(hasKey);
  if (row) return row.key ?? `\0session/${sessionId(row.session)}`;
  const { prefix = "" } = checks[0] ?? reads[0] ?? writes[0];
  return isKey(prefix) ? prefix : "*";
}

interface CommitResponse {
  readonly id: string;
  readonly outcome: string;
  readonly versions: Record<string, string>;
  readonly reads?: readonly (Row | PageRow)[];
  readonly results?: readonly Row[];
  readonly deleted?: number[];
  readonly results_omitted?: boolean;
}

export function emptyCommitted(id: string | undefined): Committed {
  return { id, versions: new Map(), entries: [], pages: [], results: new Map(), deleted: [], resultsOmitted: false };
}

export function readCommitted(response: HttpResponse, { readCount }: EncodedOperations): Committed {
  const body = readJson<CommitResponse>(response);
  const { reads = [], results = [], deleted = [], results_omitted: resultsOmitted = false } = body;
  if (body.outcome !== "committed" || (!resultsOmitted && reads.length !== readCount)) {
    throw Failure.invalid("does not belong to this transaction");
  }
  const committed = { ...emptyCommitted(body.id), deleted, resultsOmitted };
  for (const key of Object.keys(body.versions)) committed.versions.set(key, body.versions[key]);
  for (const row of reads) {
    if ("values" in row) committed.pages.push(pageOfRow(row));
    else committed.entries.push(entryOfRow(row));
  }
  for (const row of results) {
    const entry = entryOfRow(row);
    if (entry) committed.results.set(entry.key, entry);
  }
  return committed;
}
