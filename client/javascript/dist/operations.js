// Generated from ../src by `just _javascript-client`. Do not edit.
// The checks, reads and writes of a transaction, and their form in JSON.
import { checkDefined, checkFields, checkHandle, checkKey, checkPrefix, isKey, toBytes, toInteger, toTtl } from "./arguments.js";
import { encodeBase64 } from "./bytes.js";
import { entryOfRow } from "./entry.js";
import { InvalidArgumentError } from "./errors.js";
import { pageOfRow } from "./range.js";
import { Failure, readJson } from "./response.js";
const encodeKey = (key)=>JSON.stringify(checkKey(key));
/** The name of each field in JSON, and the function that checks and encodes it. The server checks their combinations. */ const FIELDS = {
  op: [
    "op",
    JSON.stringify
  ],
  key: [
    "key",
    encodeKey
  ],
  prefix: [
    "prefix",
    (prefix)=>JSON.stringify(checkPrefix(prefix))
  ],
  start: [
    "start",
    encodeKey
  ],
  after: [
    "after",
    encodeKey
  ],
  end: [
    "end",
    encodeKey
  ],
  last: [
    "last",
    encodeKey
  ],
  version: [
    "version",
    JSON.stringify
  ],
  exists: [
    "exists",
    JSON.stringify
  ],
  reverse: [
    "reverse",
    JSON.stringify
  ],
  value: [
    "value",
    (value)=>`"${encodeBase64(toBytes(value))}"`
  ],
  number: [
    "number",
    toInteger
  ],
  atLeast: [
    "at_least",
    toInteger
  ],
  atMost: [
    "at_most",
    toInteger
  ],
  countAtMost: [
    "count_at_most",
    toInteger
  ],
  limit: [
    "limit",
    toInteger
  ],
  ttl: [
    "ttl",
    toTtl
  ],
  keepTtl: [
    "keep_ttl",
    JSON.stringify
  ],
  session: [
    "session",
    (session)=>`"${sessionId(session)}"`
  ]
};
const TARGET = [
  "key",
  "prefix",
  "start",
  "after",
  "end",
  "last"
];
const CONDITIONS = [
  "version",
  "exists",
  "value",
  "atLeast",
  "atMost",
  "countAtMost",
  "session"
];
const CHECK_FIELDS = [
  ...TARGET,
  ...CONDITIONS
];
const READ_FIELDS = [
  ...TARGET,
  "limit",
  "reverse"
];
const WRITE_FIELDS = [
  ...TARGET,
  "op",
  "value",
  "number",
  "ttl",
  "keepTtl",
  "session"
];
export function sessionId(session) {
  return checkHandle(typeof session === "string" ? session : session?.id, "session");
}
export function encodeOperations(operations) {
  checkFields(operations, [
    "checks",
    "reads",
    "writes"
  ]);
  const { checks = [], writes = [] } = operations;
  if (!Array.isArray(checks) || !Array.isArray(operations.reads ?? []) || !Array.isArray(writes)) {
    throw new InvalidArgumentError("checks, reads and writes must be arrays.");
  }
  const reads = (operations.reads ?? []).map((read)=>typeof read === "string" ? {
      key: read
    } : read);
  if (checks.length + reads.length + writes.length === 0) {
    throw new InvalidArgumentError("A transaction needs a check, a read or a write.", {
      code: "empty_transaction"
    });
  }
  const members = `"checks":[${encodeRows(checks, CHECK_FIELDS)}],"reads":[${encodeRows(reads, READ_FIELDS)}],` + `"writes":[${encodeRows(writes, WRITE_FIELDS)}]`;
  for (const check of checks)checkDefined(check, CONDITIONS);
  for (const write of writes){
    if (write.key === undefined) checkDefined(write, TARGET);
  }
  const home = homeOf(checks, reads, writes);
  const targetOf = (problem)=>blamedTarget({
      checks,
      reads,
      writes
    }, problem);
  return {
    members,
    hasWrites: writes.length > 0,
    readCount: reads.length,
    home,
    targetOf
  };
}
function blamedTarget(lists, problem) {
  const [, list, index] = /^(checks|reads|writes)\[(\d+)\]/.exec(String(problem?.at)) ?? [];
  if (list) return lists[list][Number(index)];
  if (problem?.failed?.length) return problem.failed[0];
  const keys = new Set(Object.values(lists).flat().map(({ key })=>key));
  return keys.size === 1 ? {
    key: [
      ...keys
    ][0]
  } : undefined;
}
/** Refuses "at least 0" as the only check of a key that the commit subtracts from. It sees the key before that. */ export function checkZeroBounds({ checks = [], writes = [] }) {
  for (const check of checks){
    if (!("atLeast" in check) || Number(check.atLeast) !== 0) continue;
    const write = writes.find((write)=>write.op === "add" && write.key === check.key);
    if (!write || !("number" in write) || write.number >= 0) continue;
    if (checks.some((other)=>other !== check && "key" in other && other.key === check.key)) continue;
    throw new InvalidArgumentError(`The checks of commit see ${JSON.stringify(check.key)} before its writes, so atLeast: 0 lets it fall below 0. ` + `Nothing was written. Check atLeast: ${-write.number}, or call tx.requireAtLeast in a transaction.`);
  }
}
function encodeRows(rows, names) {
  let list = "";
  for (const row of rows)list += (list && ",") + encodeRow(row, names);
  return list;
}
function encodeRow(row, names) {
  checkFields(row, names);
  let members = "";
  for (const field of Object.keys(row)){
    const given = row[field];
    // An older server does not know `keep_ttl`, not even as false.
    if (given === undefined || field === "keepTtl" && !given) continue;
    // The server takes only keys as bounds. An empty prefix also makes a range without a lower bound.
    if (field === "start" && given === "") {
      if (row.prefix === undefined) members += `${members && ","}"prefix":""`;
      continue;
    }
    const [name, encode] = FIELDS[field];
    members += `${members && ","}"${name}":${encode(given)}`;
  }
  return `{${members}}`;
}
function homeOf(checks, reads, writes) {
  const hasKey = ({ key, session })=>key !== undefined || session !== undefined;
  const row = writes.find(hasKey) ?? checks.find(hasKey) ?? reads.find(hasKey);
  if (row) return row.key ?? `\0session/${sessionId(row.session)}`;
  const { prefix = "" } = checks[0] ?? reads[0] ?? writes[0];
  return isKey(prefix) ? prefix : "*";
}
export function emptyCommitted(id) {
  return {
    id,
    versions: new Map(),
    entries: [],
    pages: [],
    results: new Map(),
    deleted: [],
    resultsOmitted: false
  };
}
export function readCommitted(response, { readCount }) {
  const body = readJson(response);
  const { reads = [], results = [], deleted = [], results_omitted: resultsOmitted = false } = body;
  if (body.outcome !== "committed" || !resultsOmitted && reads.length !== readCount) {
    throw Failure.invalid("does not belong to this transaction");
  }
  const committed = {
    ...emptyCommitted(body.id),
    deleted,
    resultsOmitted
  };
  for (const key of Object.keys(body.versions))committed.versions.set(key, body.versions[key]);
  for (const row of reads){
    if ("values" in row) committed.pages.push(pageOfRow(row));
    else committed.entries.push(entryOfRow(row));
  }
  for (const row of results){
    const entry = entryOfRow(row);
    if (entry) committed.results.set(entry.key, entry);
  }
  return committed;
}
