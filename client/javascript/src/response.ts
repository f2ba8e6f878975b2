// Interprets responses by the API's contract.
//
// An error is TranDB's if it is a problem with the response's status, a code and an outcome. A success is TranDB's if
// it has the form that its request expects. Any other response proves nothing, and counts against its endpoint.

import { decodeUtf8 } from "./bytes.ts";
import {
  ConflictError,
  type ErrorDetails,
  LeaseEndedError,
  type Problem,
  TranDBError,
  UnavailableError,
} from "./errors.ts";
import { describeNetworkError, isCertificateFailure, isConnectFailure } from "./runtime.ts";
import type { HttpResponse } from "./transport.ts";

export const RECEIPT_HEADER = "trandb-receipt";

/** The statuses of proxies whose backend is down or overloaded. */
const TRANSIENT_STATUSES = [408, 429, 502, 503, 504];

/** The errors that are the fault of the node that reports them. */
const NODE_FAULTS = ["not_ready", "shard_unavailable", "outcome_unknown", "wrong_database"];

const OUTCOMES = ["not_committed", "unknown"];

/** A response to HEAD has no body, so its status must stand for the code. */
const CODES_OF_HEAD: Readonly<Record<number, string>> = {
  400: "invalid_query",
  401: "unauthorized",
  403: "forbidden",
  404: "key_not_found",
  410: "cursor_expired",
  421: "misdirected",
  503: "shard_unavailable",
};

interface FailureDetails extends ErrorDetails {
  /** Whether the request may have taken effect, or may yet. */
  readonly isOpen: boolean;
  /** Whether no byte of the request has left, so that not even a proxy has a copy. */
  readonly isUnsent?: boolean;
  /** Whether a retry at the same endpoint may succeed. */
  readonly isTransient: boolean;
  readonly retryAfterMs?: number;
  readonly receipt?: string;
}

/** A failed attempt. It never leaves the client. */
export class Failure extends Error {
  readonly details: FailureDetails;

  constructor(message: string, details: FailureDetails) {
    super(message);
    this.details = details;
  }

  /** Whether another endpoint may do better: TranDB has not answered, or the node cannot serve. */
  get blamesEndpoint(): boolean {
    const { problem } = this.details;
    return !problem || NODE_FAULTS.includes(problem.code);
  }

  get isWrongDatabase(): boolean {
    return this.details.problem?.code === "wrong_database";
  }

  /** Whether the call goes on at another endpoint without a delay. */
  get failsOver(): boolean {
    return this.blamesEndpoint || this.details.problem?.code === "overloaded";
  }

  /** Whether it is TranDB's answer to the call, which no further attempt would change. */
  get isFinal(): boolean {
    return !this.blamesEndpoint && !this.details.isTransient;
  }

  /** Whether a check has failed, or the id was aborted. That is the outcome of the id, so it holds for all copies. */
  get isConflict(): boolean {
    const code = this.details.problem?.code;
    return code === "conflict" || code === "precondition_failed" || code === "lock_lost";
  }

  /** `isUnsent` says that the transport has sent no byte of the request. */
  static unanswered(message: string, isUnsent = false): Failure {
    return new Failure(message, { isOpen: !isUnsent, isUnsent, isTransient: true });
  }

  static ofNetwork(cause: unknown, isUnsent = false): Failure {
    if (cause instanceof Failure) return cause;
    const isRefused = isCertificateFailure(cause);
    const isOpen = !isUnsent && !isRefused && !isConnectFailure(cause);
    const details = { cause, isOpen, isUnsent, isTransient: !isRefused };
    return new Failure((isRefused ? "a certificate was refused: " : "") + describeNetworkError(cause), details);
  }

  static invalid(what: string, cause?: unknown): Failure {
    return new Failure(`the response ${what}`, { cause, isOpen: true, isTransient: false });
  }

  static ofProblem(problem: Problem, retryAfterMs?: number, receipt?: string): Failure {
    // Control characters could manipulate a terminal.
    const message = `${problem.status} ${problem.code}: ${problem.detail}`.replace(/\p{Cc}/gu, " ").replace(/\.$/, "");
    return new Failure(message, {
      problem,
      receipt,
      isOpen: problem.outcome !== "not_committed",
      isTransient: problem.retryable,
      retryAfterMs: problem.retry_after_ms ?? retryAfterMs,
    });
  }

  /** Reads a response that is no success. */
  static ofResponse(
    { status, header, body }: HttpResponse,
    method: string,
    convert = (problem: Problem) => problem,
  ): Failure {
    const retryAfterMs = Number(header("retry-after")) * 1000 || undefined;
    if (header("content-type")?.toLowerCase().startsWith("application/problem+json")) {
      const problem = method === "HEAD" ? problemOfHead(status) : parseProblem(body);
      if (problem?.status === status) return Failure.ofProblem(convert(problem), retryAfterMs, header(RECEIPT_HEADER));
    }
    const details = { status, isOpen: true, isTransient: TRANSIENT_STATUSES.includes(status), retryAfterMs };
    return new Failure(`the response ${status} is not from TranDB, but perhaps from a proxy`, details);
  }

  /** Returns the error of a call that has changed nothing. */
  toError(message: string = this.message): TranDBError {
    const { problem, isTransient } = this.details;
    if (problem?.code === "lock_lost") return new LeaseEndedError(`${message}.`, this.details);
    if (this.isConflict && problem?.reason !== "session_required") {
      return new ConflictError(`${message}.`, this.details);
    }
    if (isTransient) return new UnavailableError(`${message}. Nothing was written: try again.`, this.details);
    return new TranDBError(`${message}.`, this.details);
  }
}

function parseProblem(body: Uint8Array): Problem | undefined {
  try {
    const problem = JSON.parse(decodeUtf8(body));
    return typeof problem.code === "string" && OUTCOMES.includes(problem.outcome) ? problem : undefined;
  } catch {
    return undefined;
  }
}

function problemOfHead(status: number): Problem | undefined {
  const code = CODES_OF_HEAD[status];
  if (code === undefined) return undefined;
  const detail = "A response to HEAD has no details. Use get to see them.";
  return { status, code, detail, outcome: "not_committed", retryable: status === 503 };
}

/** Reads a response of which only the success matters. TranDB sends it with JSON, or without a body. */
export function readNothing(response: HttpResponse): void {
  if (response.body.length > 0) readJson(response);
}

export function readJson<T>({ body }: HttpResponse): T {
  return JSON.parse(decodeUtf8(body));
}

/** Returns the version in the `ETag`. A proxy that compresses may have weakened the tag. */
export function readVersion(response: HttpResponse): string {
  const version = /"(e[\da-f]+-[\da-f]+)"$/.exec(response.header("etag") ?? "")?.[1];
  if (version === undefined) throw Failure.invalid("has no version in its ETag, which a proxy may have changed");
  return version;
}
