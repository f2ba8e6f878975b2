// Commits, and the resolution of their outcome if no response arrives.
//
// Every write is a transaction with an id, so a retry runs it once. If time runs out without a response, the client
// aborts the id. That reply is final: the transaction has committed, or it never will.

import { Acknowledgements, OUTCOME_KEPT_MS, toMember } from "./acknowledgements.ts";
import { type CallOptions, checkId } from "./arguments.ts";
import { newId } from "./bytes.ts";
import { ConflictError, ResultLostError, UnavailableError, UnknownOutcomeError } from "./errors.ts";
import {
  type Committed,
  type EncodedOperations,
  encodeOperations,
  type Operations,
  readCommitted,
} from "./operations.ts";
import { Failure, readJson } from "./response.ts";
import type { Call, Sender } from "./sender.ts";

/** The options of every write. */
export interface WriteOptions extends CallOptions {
  /**
   * Your own id, a UUID. The same write can then be sent again for ten minutes, even by another process, and runs
   * once. Its outcome is never acknowledged. An id that the client has aborted conflicts from then on.
   */
  readonly id?: string;
}

/** The outcome of a write, as the server reports it. */
export type Outcome = "committed" | "not_committed" | "in_progress";

const SERVER_TIMEOUT_MS_MAX = 60_000;
const RESOLVE_TIMEOUT_MS_MIN = 5000;

/** The statuses with which a transaction has run and failed. Every copy of it fails too. */
const FINAL_STATUSES = [404, 409, 422];

/** The writes of a client. */
export class Committer {
  readonly #sender: Sender;
  readonly #acknowledgements: Acknowledgements;

  constructor(sender: Sender) {
    this.#sender = sender;
    this.#acknowledgements = new Acknowledgements(sender);
  }

  async commit(operations: Operations, { id, signal }: WriteOptions): Promise<Committed> {
    const encoded = encodeOperations(operations);
    if (id !== undefined) checkId(id);
    else if (!encoded.hasWrites) return await this.#read(encoded, signal);
    for (let retry = 0;; retry++) {
      try {
        return await this.#sender.admit({ signal }, () => this.#write(encoded, id, signal));
      } catch (error) {
        // A repeated response reports any failure as a conflict without a cause. A new id shows the cause.
        const lacksCause = error instanceof ConflictError && error.failed.length === 0 && !operations.checks?.length;
        if (!lacksCause || id !== undefined || retry >= this.#sender.settings.retries) throw error;
      }
    }
  }

  /** Sends the remaining acknowledgements. */
  close(): Promise<void> {
    return this.#acknowledgements.close();
  }

  /** A transaction without writes needs no id, and leaves no outcome. */
  #read(operations: EncodedOperations, signal: AbortSignal | undefined): Promise<Committed> {
    const read = async (response: Response) => {
      const committed = await readCommitted(response, operations);
      if (committed.resultsOmitted && operations.readCount > 0) throw Failure.unanswered("the results were lost");
      return committed;
    };
    return this.#sender.send({ ...this.#call(operations, ""), signal, read });
  }

  #call(operations: EncodedOperations, members: string): Call<Committed> {
    // The server gives up before the attempt does. It also keeps an acknowledged outcome for about this long.
    const { timeoutMs: callMs, attemptTimeoutMs } = this.#sender.settings;
    const timeoutMs = Math.min(Math.ceil(0.9 * Math.min(callMs, attemptTimeoutMs)), SERVER_TIMEOUT_MS_MAX);
    const body = `{${members}${operations.members},"timeout_ms":${timeoutMs}}`;
    return { method: "POST", path: "/transactions", body, read: (response) => readCommitted(response, operations) };
  }

  async #write(operations: EncodedOperations, ownId?: string, signal?: AbortSignal): Promise<Committed> {
    const id = ownId ?? newId();
    const batch = this.#acknowledgements.take();
    // Once the outcome is dropped, a copy would run again, and an abort would deny the commit.
    const notAfter = Date.now() + OUTCOME_KEPT_MS * 0.9;
    const call = { ...this.#call(operations, `"id":"${id}",${toMember(batch)},`), notAfter };
    const result = await this.#sender.exchange({ ...call, signal });
    const status = result.failure?.details.problem?.status ?? 0;
    const isFinal = !result.failure || FINAL_STATUSES.includes(status);
    if (!isFinal) this.#acknowledgements.restore(batch);
    // An unanswered copy may still arrive, and the caller may send its own id again. Both need the outcome.
    if ((isFinal || status === 413) && !result.isOpen && ownId === undefined) {
      this.#acknowledgements.add(id, operations.home);
    }
    if (!result.failure) return result.value;

    const { failure, message } = result;
    const isRefusedAlways = status >= 400 && status < 500 && status !== 408;
    if (!isFinal && (result.isOpen || (this.#sender.transport.mayResend && !isRefusedAlways))) {
      const committed = await this.#resolve(id, call, failure, message);
      if (committed) return committed;
      if (!signal?.aborted && failure.details.isTransient) {
        const advice = ownId === undefined ? "try again" : "try again under a new id";
        throw new UnavailableError(
          `${message}. The write was aborted, and has not happened: ${advice}.`,
          failure.details,
        );
      }
    }
    if (!isFinal) signal?.throwIfAborted();
    throw failure.toError(message);
  }

  /** Aborts a write that has failed with `failure`. Returns its result if the abort has come too late. */
  async #resolve(id: string, call: Call<Committed>, failure: Failure, message: string): Promise<Committed | undefined> {
    const { settings } = this.#sender;
    const timeoutMs = Math.max(settings.timeoutMs / 2, RESOLVE_TIMEOUT_MS_MIN);
    const limits = { timeoutMs, attemptTimeoutMs: Math.min(settings.attemptTimeoutMs, timeoutMs / 2) };
    const isRemembered = () => Date.now() < call.notAfter!;
    const aborted = isRemembered() ? await this.#sender.exchange({ ...abortCall(id), ...limits }) : undefined;
    const outcome = aborted && !aborted.failure ? aborted.value : undefined;
    if (outcome === "not_committed" && isRemembered()) return undefined;
    if (outcome !== "committed") {
      const advice = isRemembered() ? "client.abort(error.id) decides it" : "read the keys";
      throw new UnknownOutcomeError(
        `${message}. The outcome of the write ${id} is unknown: ${advice}.`,
        id,
        failure.details,
      );
    }
    const repeated = isRemembered() ? await this.#sender.exchange({ ...call, ...limits }) : undefined;
    if (repeated && !repeated.failure) return repeated.value;
    if (repeated?.failure.details.problem?.code === "id_reused") throw repeated.failure.toError();
    throw new ResultLostError(id, { cause: failure.details.cause });
  }
}

export function abortCall(id: string): Call<Outcome> {
  return { method: "POST", path: `/transactions/${checkId(id)}/abort`, read: readOutcome };
}

export function outcomeCall(id: string): Call<Outcome> {
  return { method: "GET", path: `/transactions/${checkId(id)}`, read: readOutcome };
}

async function readOutcome(response: Response): Promise<Outcome> {
  const { outcome } = await readJson<{ outcome: Outcome }>(response);
  if (!["committed", "not_committed", "in_progress"].includes(outcome)) throw Failure.invalid("has no outcome");
  return outcome;
}

/** Rethrows an error, unless the write has happened. For callers that need no result. */
export function ignoreLostResult(error: unknown): undefined {
  if (!(error instanceof ResultLostError)) throw error;
  return undefined;
}
