// A put, a delete or an addition on its key's own route, which costs the server less than a transaction.
//
// The server treats such a request and its transaction as the same write: they share one outcome under one id. The
// responses are converted to those of the transaction. Two differences remain: the text of an error lacks the prefix
// `writes[0]: `, and each attempt waits 1 s for a locked key, where a transaction waits 3.6 s by default.

import { keyPath, toInteger, toOwnBytes, toTtl } from "./arguments.ts";
import type { Query } from "./attempt.ts";
import { Entry } from "./entry.ts";
import type { Problem } from "./errors.ts";
import { type Committed, emptyCommitted, type Write } from "./operations.ts";
import { Failure, readVersion, RECEIPT_HEADER } from "./response.ts";
import type { HttpResponse } from "./transport.ts";

/** A write of one key. */
export type KeyWrite = Write & { readonly key: string };

/** Builds the request of a write with the given id, and further headers. */
export type KeyRoute = (id: string, headers?: Record<string, string>) => Query<Committed>;

/** Keys that a proxy may turn into another key or route, such as `/a`, `b/../a`, `b\a` and `a/ttl`. */
const FRAGILE_KEY = /[\p{Cc}\\]|(^|\/)\.{0,2}(\/|$)|\/(add|append|max|ttl)$/u;

/** The errors in which a transaction names its write, unless they have a reason. */
const CODES_WITH_PLACE = ["not_an_integer", "integer_overflow", "forbidden"];

/** Returns the route of a valid write without a condition, or `undefined` if the write needs a transaction. */
export function toKeyRoute(write: KeyWrite): KeyRoute | undefined {
  const { key } = write;
  if (FRAGILE_KEY.test(key) || ("session" in write && write.session) || ("keepTtl" in write && write.keepTtl)) return;
  const request = toRequest(write);
  const ttl = "ttl" in write && write.ttl !== undefined && { ttl: String(toTtl(write.ttl)) };
  return request && ((id, headers) => ({
    ...request,
    headers: { "idempotency-key": id, ...ttl, ...headers },
    read: (response) => readResult(write, id, response),
    convertProblem,
  }));
}

function toRequest(write: KeyWrite): Pick<Query<Committed>, "method" | "path" | "body"> | undefined {
  const path = keyPath(write.key);
  switch (write.op) {
    case "put":
      // A retry must send the same bytes, even if the caller has changed its array since.
      return { method: "PUT", path, body: toOwnBytes(write.value) };
    case "delete":
      return { method: "DELETE", path };
    case "add":
      return { method: "POST", path: `${path}/add`, body: toOwnBytes(String(toInteger(write.number))) };
  }
}

function readResult({ op, key }: KeyWrite, id: string, response: HttpResponse): Committed {
  // The response to a delete has no other sign that TranDB has sent it.
  if (response.header(RECEIPT_HEADER) === undefined) throw Failure.invalid("has no receipt");
  const committed = emptyCommitted(id);
  if (op === "delete") return committed;
  const version = readVersion(response);
  committed.versions.set(key, version);
  // The status 204 answers a retry whose sum was not retained.
  if (op === "add" && response.status !== 204) {
    if (response.mayBeCut) throw Failure.invalid("has no length, so its sum may be cut off");
    committed.results.set(key, new Entry(key, response.body, version));
  }
  return committed;
}

/** Returns the error that the transaction would have got. */
function convertProblem(problem: Problem): Problem {
  if (CODES_WITH_PLACE.includes(problem.code) && !problem.reason) return { ...problem, at: "writes[0]" };
  if (problem.code !== "precondition_failed") return problem;
  // The write has no condition, so its id was aborted.
  return {
    type: "urn:trandb:error:conflict",
    title: "A check failed",
    status: 409,
    detail: "The write with this id was aborted earlier. Send it with a new id.",
    code: "conflict",
    outcome: "not_committed",
    retryable: false,
    failed: [],
  };
}
