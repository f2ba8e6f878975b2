// The one failure that a call reports after several attempts.

import { Failure } from "./response.ts";
import { isPlainHttpFailure } from "./runtime.ts";

/** An attempt that has failed. */
export interface FailedAttempt {
  readonly endpoint: string;
  readonly failure: Failure;
}

/** The key or the range of an operation. */
export interface Target {
  readonly key?: string;
  readonly prefix?: string;
}

/**
 * Returns the last failure, and a message that also has the most telling one. For example, one node may have said
 * `too_stale` while the others were down. The failure then has that node's `code` and `reason`.
 */
export function summarize(
  attempts: readonly FailedAttempt[],
  { key, prefix }: Target = {},
): { failure: Failure; message: string } {
  // While the client's own database may return, the refusal of another database is only a remark.
  const foreign = maySucceedLater(attempts) && attempts.findLast(({ failure }) => failure.isWrongDatabase);
  const relevant = foreign ? attempts.filter(({ failure }) => !failure.isWrongDatabase) : attempts;
  const last = relevant.at(-1)!;
  const telling = relevant.reduce((best, next) => rank(next) >= rank(best) ? next : best);
  const { isFinal } = last.failure;
  let message = describe(last);
  if (telling !== last && !isFinal) {
    message += `; another attempt got ${describe(telling)}`;
  }
  if (foreign && !isFinal) message += `; another attempt got ${describe(foreign)}`;
  const notes = [];
  const name = (key || prefix) && JSON.stringify(key || prefix);
  if (name && !message.includes(name)) notes.push(`for the ${key ? "key" : "prefix"} ${name}`);
  if (attempts.length > 1) notes.push(`after ${attempts.length} attempts`);
  if (notes.length > 0) message += ` (${notes.join(", ")})`;
  if (isFinal || attempts.length === 1) return { failure: last.failure, message };
  const { code, reason } = telling.failure.details.problem ?? telling.failure.details;
  const details = { ...last.failure.details, code, reason, isTransient: maySucceedLater(attempts) };
  return { failure: new Failure(last.failure.message, details), message };
}

/** Returns `false` if every endpoint has failed in a way that a retry does not change, such as by its certificate. */
export function maySucceedLater(attempts: readonly FailedAttempt[]): boolean {
  const latest = new Map(attempts.map(({ endpoint, failure }) => [endpoint, failure]));
  return [...latest.values()].some(({ details }) => details.isTransient);
}

function describe({ endpoint, failure }: FailedAttempt): string {
  if (failure.details.problem) return failure.message;
  const advice = isPlainHttpFailure(failure.details.cause)
    ? `; if the server has no TLS, write ${endpoint.replace("https:", "http:")}, which sends a token unencrypted`
    : "";
  return `${endpoint}: ${failure.message}${advice}`;
}

/** Returns how much a failure says about its cause. A node that serves nothing says less than one that has tried. */
function rank({ failure: { details: { problem, status, isTransient } } }: FailedAttempt): number {
  if (problem) return problem.code === "not_ready" || problem.reason === "no_replica" ? 3 : 4;
  if (!isTransient) return 2;
  return status === undefined ? 0 : 1;
}
