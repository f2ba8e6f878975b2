// Commits, and the resolution of their outcome if no response arrives.
//
// Every write has an id, so a retry runs it once. If time runs out without a response, the client aborts the id. That
// reply is final: the write has committed, or it never will. A commit has one id.

import { type Acknowledgement, Acknowledgements, toMembers } from "./acknowledgements.ts";
import { type CallOptions, checkId, toBytes } from "./arguments.ts";
import { newId } from "./bytes.ts";
import { onCode, ResultLostError, TranDBError, UnavailableError, UnknownOutcomeError } from "./errors.ts";
import type { Call, Failed, Result } from "./exchange.ts";
import { Guard } from "./guard.ts";
import { type KeyRoute, type KeyWrite, toKeyRoute } from "./key_route.ts";
import {
  type Committed,
  type EncodedOperations,
  encodeOperations,
  type Operations,
  readCommitted,
} from "./operations.ts";
import { isRemembered, mayRepeat, UnsettledWrites } from "./outcome_ages.ts";
import { Failure, readJson, RECEIPT_HEADER } from "./response.ts";
import type { Sender } from "./sender.ts";
import { type Moment, moment } from "./time.ts";
import type { HttpResponse } from "./transport.ts";

/** The options of every write. */
export interface WriteOptions extends CallOptions {
  /**
   * Your own id, a UUID. The same write can then be sent again for five minutes, even by another process, and runs
   * once. Its outcome is never acknowledged. An id that the client has aborted conflicts from then on. An outage
   * causes an `UnknownOutcomeError` even if nothing was sent, since an earlier call may have used the id.
   */
  readonly id?: string;
}

/** Sees each valid commit before it is sent, and may refuse it. Returns the guards that its writes carry. */
export type Inspection = (operations: Operations) => readonly Guard[];

/** The outcome of a write, as the server reports it. */
export type Outcome = "committed" | "not_committed" | "in_progress";

/** Operations that write, and their other form if they are a write of one key. */
interface EncodedWrite extends EncodedOperations {
  readonly valueBytes?: number;
  readonly route?: KeyRoute;
  readonly headers?: Record<string, string>;
}

const SERVER_TIMEOUT_MS_MAX = 60_000;
const RESOLVE_TIMEOUT_MS_MIN = 5000;

/** The statuses with which a transaction has run and failed. */
const RUN_STATUSES = [404, 409, 422];

/** The writes of a client. */
export class Committer {
  readonly #sender: Sender;
  readonly #acknowledgements: Acknowledgements;
  readonly #unsettled = new UnsettledWrites();
  /** It ends once a proxy has shown that it passes only transactions. */
  #takesKeyRoutes: boolean;

  constructor(sender: Sender) {
    this.#sender = sender;
    this.#acknowledgements = new Acknowledgements(sender);
    this.#takesKeyRoutes = sender.router.transport.takesKeyRoutes ?? false;
  }

  /** `single` is the only write of `operations`, if the caller has written one key. */
  async commit(
    operations: Operations,
    options: WriteOptions,
    inspect: Inspection,
    single?: KeyWrite,
  ): Promise<Committed> {
    const encoded: EncodedWrite = {
      ...encodeOperations(operations),
      valueBytes: single && "value" in single ? toBytes(single.value).length : undefined,
      route: single && this.#takesKeyRoutes && !operations.checks?.length ? toKeyRoute(single) : undefined,
    };
    const guards = inspect(operations);
    if (guards.length === 0 || !encoded.hasWrites) return await this.#send(encoded, options);
    return await Guard.write(guards, (headers) => this.#send({ ...encoded, headers }, options));
  }

  /** Returns `null` if the server does not know the write. */
  outcome(id: string, signal: AbortSignal | undefined): Promise<Outcome | null> {
    const call = { method: "GET", path: `/transactions/${checkId(id)}`, signal, read: readOutcome };
    return this.#trust(id, this.#sender.send(call).catch(onCode("transaction_not_found", null)));
  }

  abort(id: string, signal: AbortSignal | undefined): Promise<Outcome> {
    return this.#trust(id, this.#sender.send({ ...abortCall(id), signal }));
  }

  /** Sends the remaining acknowledgements. */
  close(): Promise<void> {
    return this.#acknowledgements.close();
  }

  #send(operations: EncodedWrite, { id, signal }: WriteOptions): Promise<Committed> {
    if (id !== undefined) return this.#commitAs(checkId(id), operations, signal);
    if (!operations.hasWrites) return this.#read(operations, signal);
    return this.#sender.admit({ signal }, () => this.#write(operations, undefined, signal));
  }

  async #commitAs(id: string, operations: EncodedWrite, signal: AbortSignal | undefined): Promise<Committed> {
    let wasAdmitted = false;
    try {
      return await this.#sender.admit({ signal }, () => {
        wasAdmitted = true;
        return this.#write(operations, id, signal);
      });
    } catch (error) {
      const isInDoubt = error instanceof UnavailableError || this.#unsettled.firstSent(id);
      throw !wasAdmitted && isInDoubt ? earlierCallError("The call has ended before its turn", id, error) : error;
    }
  }

  /** Returns the outcome that the server reports, unless it may have forgotten a commit. */
  async #trust<T extends Outcome | null>(id: string, report: Promise<T>): Promise<T> {
    const outcome = await report.catch((cause) => {
      if (!(cause instanceof UnavailableError)) throw cause;
      throw new UnknownOutcomeError(`No node has told the outcome of the write ${id}: ask again.`, id, { cause });
    });
    const firstSent = this.#unsettled.firstSent(id);
    if (outcome === "committed" || !firstSent || isRemembered(firstSent)) return outcome;
    throw unknownError("The server may have forgotten the write", id, firstSent);
  }

  /** A transaction without writes needs no id, and leaves no outcome. */
  #read(operations: EncodedOperations, signal: AbortSignal | undefined): Promise<Committed> {
    const read = (response: HttpResponse) => {
      const committed = readCommitted(response, operations);
      if (committed.resultsOmitted && operations.readCount > 0) throw Failure.unanswered("the results were lost");
      return committed;
    };
    return this.#sender.send({ ...this.#call(operations, "", signal), read });
  }

  #call(operations: EncodedWrite, members: string, signal?: AbortSignal, firstSent?: Moment): Call<Committed> {
    // The server gives up before the attempt does. It also keeps an acknowledged outcome for about this long.
    const { timeoutMs: callMs, attemptTimeoutMs } = this.#sender.settings;
    const timeoutMs = Math.min(Math.ceil(0.9 * Math.min(callMs, attemptTimeoutMs)), SERVER_TIMEOUT_MS_MAX);
    const body = `{${members}${operations.members},"timeout_ms":${timeoutMs}}`;
    const read = (response: HttpResponse) => readCommitted(response, operations);
    const { home: key, targetOf, valueBytes, headers } = operations;
    const request = { method: "POST", path: "/transactions", headers, body, valueBytes };
    return { ...request, key, signal, firstSent, mayWrite: firstSent !== undefined, read, targetOf };
  }

  async #write(operations: EncodedWrite, ownId?: string, signal?: AbortSignal): Promise<Committed> {
    const id = ownId ?? newId();
    const earlier = ownId && this.#unsettled.firstSent(ownId);
    if (earlier && !mayRepeat(earlier)) throw unknownError("It is too late to send the write again", id, earlier);
    const firstSent = earlier || moment();
    const { home: key, targetOf, route, headers } = operations;
    const toTransaction = (batch: readonly Acknowledgement[]) =>
      this.#call(operations, `"id":"${id}",${toMembers(batch)},`, signal, firstSent);
    const batch = route ? [] : this.#acknowledgements.take();
    let call = route
      ? { ...route(id, headers), key, signal, firstSent, mayWrite: true, targetOf }
      : toTransaction(batch);
    let result = await this.#sender.exchange(call);
    if (route && result.failure && isFaultOfProxy(result) && mayRepeat(firstSent) && !signal?.aborted) {
      call = toTransaction([]);
      const second = await this.#sender.exchange(call);
      if (!second.failure) this.#takesKeyRoutes = false;
      result = { ...second, isOpen: result.isOpen || second.isOpen, wasSlow: result.wasSlow || second.wasSlow };
    }
    const status = result.failure?.details.problem?.status ?? 0;
    // A 403 is an outcome only if a claim has caused it.
    const isClaimed = result.failure?.details.problem?.reason === "claimed";
    const hasRun = !result.failure || isClaimed || RUN_STATUSES.includes(status);
    if (!hasRun) this.#acknowledgements.restore(batch);
    // An unanswered copy or a proxy's may still arrive, and the caller may repeat its own id. All need the outcome.
    if ((hasRun || status === 413) && !result.isOpen && !result.wasSlow && ownId === undefined) {
      const receipt = result.failure ? result.failure.details.receipt : result.response.header(RECEIPT_HEADER);
      this.#acknowledgements.add(id, operations.home, receipt);
    }
    if (!result.failure) return result.value;
    // After an unanswered copy, only a conflict or an abort proves that the write has not happened.
    if (result.failure.isConflict || (hasRun && !result.isOpen)) throw result.failure.toError(result.message);
    return await this.#settle(id, { ...call, signal: undefined }, result, { id: ownId, signal });
  }

  /** Handles a write that has failed without a final response. Returns its result if it has happened after all. */
  async #settle(
    id: string,
    call: Call<Committed>,
    { failure, message, isOpen, wasSent }: Result<Committed> & Failed,
    { id: ownId, signal }: WriteOptions,
  ): Promise<Committed> {
    const status = failure.details.problem?.status ?? 0;
    const isRefusedAlways = status >= 400 && status < 500 && status !== 408;
    if (isOpen || (this.#sender.router.transport.mayResend && wasSent && !isRefusedAlways)) {
      const committed = await this.#resolve(id, call, failure, message);
      if (committed) return committed;
      if (!signal?.aborted && failure.details.isTransient) {
        const advice = ownId === undefined ? "try again" : "try again under a new id";
        throw new UnavailableError(
          `${message}. The write was aborted, and has not happened: ${advice}.`,
          failure.details,
        );
      }
    } else if (ownId !== undefined && (failure.details.isTransient || this.#unsettled.firstSent(id))) {
      // No abort follows, so that the caller can still repeat the write.
      throw earlierCallError(message, id, failure);
    }
    signal?.throwIfAborted();
    throw failure.toError(message);
  }

  /** Aborts a write that has failed with `failure`. Returns its result if the abort has come too late. */
  async #resolve(id: string, call: Call<Committed>, failure: Failure, message: string): Promise<Committed | undefined> {
    const { settings } = this.#sender;
    const timeoutMs = Math.max(settings.timeoutMs / 2, RESOLVE_TIMEOUT_MS_MIN);
    const limits = { timeoutMs, attemptTimeoutMs: Math.min(settings.attemptTimeoutMs, timeoutMs / 2) };
    const firstSent = call.firstSent!;
    const aborted = isRemembered(firstSent) ? await this.#sender.exchange({ ...abortCall(id), ...limits }) : undefined;
    const outcome = aborted && !aborted.failure ? aborted.value : undefined;
    if (outcome === "not_committed" && isRemembered(firstSent)) return undefined;
    this.#unsettled.add(id, firstSent);
    if (outcome !== "committed") throw unknownError(message, id, firstSent, failure);
    const repeated = mayRepeat(firstSent) ? await this.#sender.exchange({ ...call, ...limits }) : undefined;
    if (repeated && !repeated.failure) return repeated.value;
    if (repeated?.failure.details.problem?.code === "id_reused") throw repeated.failure.toError();
    throw new ResultLostError(id, { cause: failure.details.cause });
  }
}

/** Returns whether a proxy has refused or changed a request on a key's route, or the response to it. */
function isFaultOfProxy({ failure, wasSent }: Failed): boolean {
  const { problem, code, isOpen, isTransient } = failure.details;
  return wasSent && !problem && !isTransient && (isOpen || code === "proxy_changes_path");
}

function unknownError(message: string, id: string, firstSent: Moment, failure?: Failure): UnknownOutcomeError {
  const advice = isRemembered(firstSent) ? "client.abort(error.id) decides it" : "read the keys";
  const text = `${message}. The outcome of the write ${id} is unknown: ${advice}.`;
  return new UnknownOutcomeError(text, id, failure?.details);
}

/** Returns the error of a call that has written nothing itself, but may be the repeat of one that has. */
export function earlierCallError(message: string, id: string, cause: unknown): UnknownOutcomeError {
  const text = `${message}. An earlier call under the id ${id} may have written: client.abort(error.id) decides it.`;
  const problem = cause instanceof TranDBError ? cause.problem : undefined;
  return new UnknownOutcomeError(text, id, cause instanceof Failure ? cause.details : { problem, cause });
}

function abortCall(id: string): Call<Outcome> {
  return { method: "POST", path: `/transactions/${checkId(id)}/abort`, mayWrite: true, read: readOutcome };
}

function readOutcome(response: HttpResponse): Outcome {
  const { outcome } = readJson<{ outcome: Outcome }>(response);
  if (!["committed", "not_committed", "in_progress"].includes(outcome)) throw Failure.invalid("has no outcome");
  return outcome;
}

/** Rethrows an error, unless the write has happened. For callers that need no result. */
export function ignoreLostResult(error: unknown): undefined {
  if (!(error instanceof ResultLostError)) throw error;
  return undefined;
}
