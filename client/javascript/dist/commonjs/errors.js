"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
/** The error of the server, as `application/problem+json`. */ /** The base of all errors of the client. Thrown as itself, it is a refusal that a retry does not change. */ class TranDBError extends Error {
  name = "TranDBError";
  /** What became of the write. It is `not_committed` for a read. */ outcome = "not_committed";
  /** Whether the same call is safe to repeat, and may then succeed. */ retryable = false;
  /** The stable code, such as `not_an_integer`. A failure of the network has none. */ code;
  /** The finer cause of an error whose code has several, such as `session_ended`. */ reason;
  /** The status of the last response. */ status;
  constructor(message, details = {}){
    super(message, details.cause === undefined ? undefined : {
      cause: details.cause
    });
    this.code = details.code ?? details.problem?.code;
    this.reason = details.reason ?? details.problem?.reason;
    this.status = details.status ?? details.problem?.status;
    // Not enumerable: a printed error would repeat its message.
    Object.defineProperty(this, "problem", {
      value: details.problem
    });
  }
}
/** An argument or an option is invalid. Nothing was sent. */ class InvalidArgumentError extends TranDBError {
  name = "InvalidArgumentError";
}
/** A check has failed, or a session has ended. Nothing was written. */ class ConflictError extends TranDBError {
  name = "ConflictError";
  /** The checks that have failed. The server may stop at the first, and a repeated response may name none. */ failed = this.problem?.failed ?? [];
}
/** A transaction has failed by its conditions alone, while its reads were current. It is not run again. */ class UnmetConditionError extends ConflictError {
  name = "UnmetConditionError";
}
/** No node has served the call in time. Nothing was written, and nothing will be. */ class UnavailableError extends TranDBError {
  name = "UnavailableError";
  retryable = true;
}
/** The write may have happened, or may happen yet. `client.abort(error.id)` decides it, for nine minutes. */ class UnknownOutcomeError extends TranDBError {
  name = "UnknownOutcomeError";
  outcome = "unknown";
  /** The id of the write, or of the session that was to be closed. */ id;
  constructor(message, id, details){
    super(message, details);
    this.id = id;
  }
}
/** The write has happened, but its result is lost, such as the new version or the sum. Do not repeat it. */ class ResultLostError extends TranDBError {
  name = "ResultLostError";
  outcome = "committed";
  /** The id of the write. */ id;
  constructor(id, details){
    super(`The write ${id} has happened, but its result is lost. Do not repeat it: read the keys.`, details);
    this.id = id;
  }
}
/**
 * A session, a lock or a leadership has ended, or may have. It undoes no earlier write of its holder. With the code
 * `lock_lost`, the server has refused a write in the scope of a lost lock.
 */
class LeaseEndedError extends TranDBError {
  name = "LeaseEndedError";
}
/** Returns whether no endpoint has the client's database. */ function isWrongDatabase(error) {
  return error instanceof TranDBError && error.code === "wrong_database";
}
/** Returns a handler of rejections that turns the error with `code` into `value`. */ function onCode(code, value) {
  return (error)=>{
    if (error instanceof TranDBError && error.code === code) return value;
    throw error;
  };
}
exports.TranDBError = TranDBError;
exports.InvalidArgumentError = InvalidArgumentError;
exports.ConflictError = ConflictError;
exports.UnmetConditionError = UnmetConditionError;
exports.UnavailableError = UnavailableError;
exports.UnknownOutcomeError = UnknownOutcomeError;
exports.ResultLostError = ResultLostError;
exports.LeaseEndedError = LeaseEndedError;
exports.isWrongDatabase = isWrongDatabase;
exports.onCode = onCode;
