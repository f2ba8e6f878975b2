/** The error of the server, as `application/problem+json`. */
export interface Problem {
  readonly status: number;
  readonly code: string;
  readonly detail: string;
  readonly outcome: "not_committed" | "unknown";
  readonly retryable: boolean;
  readonly reason?: string;
  readonly retry_after_ms?: number;
  readonly failed?: readonly FailedCheck[];
  readonly [field: string]: unknown;
}

/** A check that has failed. */
export interface FailedCheck {
  /** Its place, such as `checks[1]`. Present if the transaction has a condition, a range or a session. */
  readonly at?: string;
  readonly key?: string;
  readonly prefix?: string;
  readonly session?: string;
  readonly expected: string | null;
  /** The key's version, or `null` without a value. */
  readonly actual: string | null;
  /** The number of keys in the range. */
  readonly count?: number;
}

/** The fields of a new error. */
export interface ErrorDetails {
  readonly code?: string;
  readonly reason?: string;
  readonly status?: number;
  readonly problem?: Problem;
  readonly cause?: unknown;
}

/** The base of all errors of the client. Thrown as itself, it is a refusal that a retry does not change. */
export class TranDBError extends Error {
  override readonly name: string = "TranDBError";
  /** What became of the write. It is `not_committed` for a read. */
  readonly outcome: "not_committed" | "unknown" | "committed" = "not_committed";
  /** Whether the same call is safe to repeat, and may then succeed. */
  readonly retryable: boolean = false;
  /** The stable code, such as `not_an_integer`. A failure of the network has none. */
  readonly code: string | undefined;
  /** The finer cause of an error whose code has several, such as `session_ended`. */
  readonly reason: string | undefined;
  /** The status of the last response. */
  readonly status: number | undefined;
  /** The server's own description. */
  declare readonly problem: Problem | undefined;

  constructor(message: string, details: ErrorDetails = {}) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.code = details.code ?? details.problem?.code;
    this.reason = details.reason ?? details.problem?.reason;
    this.status = details.status ?? details.problem?.status;
    // Not enumerable: a printed error would repeat its message.
    Object.defineProperty(this, "problem", { value: details.problem });
  }
}

/** An argument or an option is invalid. Nothing was sent. */
export class InvalidArgumentError extends TranDBError {
  override readonly name: string = "InvalidArgumentError";
}

/** A check has failed, or a session has ended. Nothing was written. */
export class ConflictError extends TranDBError {
  override readonly name: string = "ConflictError";
  /** The checks that have failed. The server may stop at the first, and a repeated response may name none. */
  readonly failed: readonly FailedCheck[] = this.problem?.failed ?? [];
}

/** A transaction has failed by its conditions alone, while its reads were current. It is not run again. */
export class UnmetConditionError extends ConflictError {
  override readonly name: string = "UnmetConditionError";
}

/** No node has served the call in time. Nothing was written, and nothing will be. */
export class UnavailableError extends TranDBError {
  override readonly name: string = "UnavailableError";
  override readonly retryable: boolean = true;
}

/** The write may have happened, or may happen yet. `client.abort(error.id)` decides it, for nine minutes. */
export class UnknownOutcomeError extends TranDBError {
  override readonly name: string = "UnknownOutcomeError";
  override readonly outcome = "unknown";
  /** The id of the write, or of the session that was to be closed. */
  readonly id: string;

  constructor(message: string, id: string, details?: ErrorDetails) {
    super(message, details);
    this.id = id;
  }
}

/** The write has happened, but its result is lost, such as the new version or the sum. Do not repeat it. */
export class ResultLostError extends TranDBError {
  override readonly name: string = "ResultLostError";
  override readonly outcome = "committed";
  /** The id of the write. */
  readonly id: string;

  constructor(id: string, details?: ErrorDetails) {
    super(`The write ${id} has happened, but its result is lost. Do not repeat it: read the keys.`, details);
    this.id = id;
  }
}

/**
 * A session, a lock or a leadership has ended, or may have. It undoes no earlier write of its holder. With the code
 * `lock_lost`, the server has refused a write in the scope of a lost lock.
 */
export class LeaseEndedError extends TranDBError {
  override readonly name: string = "LeaseEndedError";
}

/** Returns whether no endpoint has the client's database. */
export function isWrongDatabase(error: unknown): error is TranDBError {
  return error instanceof TranDBError && error.code === "wrong_database";
}

/** Returns a handler of rejections that turns the error with `code` into `value`. */
export function onCode<T>(code: string, value: T): (error: unknown) => T {
  return (error) => {
    if (error instanceof TranDBError && error.code === code) return value;
    throw error;
  };
}
