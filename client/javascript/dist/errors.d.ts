// Generated from ../src by `just _javascript-client`. Do not edit.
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
export declare class TranDBError extends Error {
    readonly name: string;
    /** What became of the write. It is `not_committed` for a read. */
    readonly outcome: "not_committed" | "unknown" | "committed";
    /** Whether the same call is safe to repeat, and may then succeed. */
    readonly retryable: boolean;
    /** The stable code, such as `not_an_integer`. A failure of the network has none. */
    readonly code: string | undefined;
    /** The finer cause of an error whose code has several, such as `session_ended`. */
    readonly reason: string | undefined;
    /** The status of the last response. */
    readonly status: number | undefined;
    /** The server's own description. */
    readonly problem: Problem | undefined;
    constructor(message: string, details?: ErrorDetails);
}
/** An argument or an option is invalid. Nothing was sent. */
export declare class InvalidArgumentError extends TranDBError {
    readonly name: string;
}
/** A check has failed, or a session has ended. Nothing was written. */
export declare class ConflictError extends TranDBError {
    readonly name: string;
    /** The checks that have failed. The server may stop at the first, and a repeated response may name none. */
    readonly failed: readonly FailedCheck[];
}
/** A transaction has failed by its conditions alone, while its reads were current. It is not run again. */
export declare class UnmetConditionError extends ConflictError {
    readonly name: string;
}
/** No node has served the call in time. Nothing was written, and nothing will be. */
export declare class UnavailableError extends TranDBError {
    readonly name: string;
    readonly retryable: boolean;
}
/** The write may have happened, or may happen yet. `client.abort(error.id)` decides it, for nine minutes. */
export declare class UnknownOutcomeError extends TranDBError {
    readonly name: string;
    readonly outcome = "unknown";
    /** The id of the write, or of the session that was to be closed. */
    readonly id: string;
    constructor(message: string, id: string, details?: ErrorDetails);
}
/** The write has happened, but its result is lost, such as the new version or the sum. Do not repeat it. */
export declare class ResultLostError extends TranDBError {
    readonly name: string;
    readonly outcome = "committed";
    /** The id of the write. */
    readonly id: string;
    constructor(id: string, details?: ErrorDetails);
}
/**
 * A session, a lock or a leadership has ended, or may have. It undoes no earlier write of its holder. With the code
 * `lock_lost`, the server has refused a write in the scope of a lost lock.
 */
export declare class LeaseEndedError extends TranDBError {
    readonly name: string;
}
/** Returns whether no endpoint has the client's database. */
export declare function isWrongDatabase(error: unknown): error is TranDBError;
/** Returns a handler of rejections that turns the error with `code` into `value`. */
export declare function onCode<T>(code: string, value: T): (error: unknown) => T;
