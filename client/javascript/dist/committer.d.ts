// Generated from ../src by `just _javascript-client`. Do not edit.
import { type CallOptions } from "./arguments.js";
import { UnknownOutcomeError } from "./errors.js";
import { Guard } from "./guard.js";
import { type KeyWrite } from "./key_route.js";
import { type Committed, type Operations } from "./operations.js";
import type { Sender } from "./sender.js";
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
/** The writes of a client. */
export declare class Committer {
    #private;
    constructor(sender: Sender);
    /** `single` is the only write of `operations`, if the caller has written one key. */
    commit(operations: Operations, options: WriteOptions, inspect: Inspection, single?: KeyWrite): Promise<Committed>;
    /** Returns `null` if the server does not know the write. */
    outcome(id: string, signal: AbortSignal | undefined): Promise<Outcome | null>;
    abort(id: string, signal: AbortSignal | undefined): Promise<Outcome>;
    /** Sends the remaining acknowledgements. */
    close(): Promise<void>;
}
/** Returns the error of a call that has written nothing itself, but may be the repeat of one that has. */
export declare function earlierCallError(message: string, id: string, cause: unknown): UnknownOutcomeError;
/** Rethrows an error, unless the write has happened. For callers that need no result. */
export declare function ignoreLostResult(error: unknown): undefined;
