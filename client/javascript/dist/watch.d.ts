// Generated from ../src by `just _javascript-client`. Do not edit.
import { type CallOptions } from "./arguments.js";
import type { Context } from "./context.js";
import { type Row } from "./entry.js";
import { TranDBError } from "./errors.js";
/** The options of a watch. Its `signal` also ends the iteration, which then throws the signal's reason. */
export interface WatchOptions extends CallOptions {
    /** Resumes after the cursor of an earlier watch or a snapshot, at any node. */
    readonly after?: string;
    /** Begins with the present keys, unless `after` has a cursor. */
    readonly initial?: boolean;
    /** Gets each failure to resume. The watch then tries again, unless the function throws. */
    readonly onOutage?: (error: TranDBError) => void;
}
/** The changes of one transaction, or a step in the beginning of an `initial` watch. */
export interface WatchEvent {
    /**
     * An `initial` watch begins with `reset`, any number of `present`, and `synced`. If its connection breaks before
     * `synced`, `reset` comes again: discard the keys that have arrived. All other events are `changes`.
     */
    readonly kind: "reset" | "present" | "synced" | "changes";
    /** The changes in the order of their keys. Present keys are puts. */
    readonly changes: Change[];
    /** The position after this event. It is empty before `synced`. */
    readonly cursor: string;
}
type ChangeRow = Row & {
    readonly op: Change["op"];
    readonly size?: number;
};
/** A change of one key. */
export declare class Change {
    readonly op: "put" | "delete" | "expire";
    readonly key: string;
    /** The version of a put. */
    readonly version: string | undefined;
    /** The size of a put's value in bytes. */
    readonly size: number | undefined;
    /** Whether the change is a put of more than 64 KiB. `value` and `text` then throw the code `value_omitted`. */
    readonly isValueOmitted: boolean;
    /** The value of a put. See `isValueOmitted`. */
    readonly value: Uint8Array | undefined;
    constructor(row: ChangeRow);
    /** The `value` as UTF-8. Invalid bytes become U+FFFD, with a warning. */
    get text(): string | undefined;
}
/** The keys of a watch. */
export type WatchTarget = {
    readonly prefix: string;
} | {
    readonly key: string;
};
/**
 * Each committed change once, in the order of the transactions. Iterate over it with `for await`.
 *
 * It resumes after a broken connection, for as long as an outage lasts. The code `cursor_expired` says that changes
 * were missed. Leaving the loop closes it.
 */
export declare class Watch implements AsyncIterableIterator<WatchEvent> {
    #private;
    private constructor();
    /** Use `client.watch`. */
    static open(context: Context, target: WatchTarget, options: WatchOptions): Promise<Watch>;
    /** The position after all events so far. It also advances while the keys are quiet, and is empty before `synced`. */
    get cursor(): string;
    next(): Promise<IteratorResult<WatchEvent, undefined>>;
    return(): Promise<IteratorResult<WatchEvent, undefined>>;
    /** Ends the watch. A loop over it ends without an error. */
    close(): void;
    [Symbol.asyncIterator](): this;
    [Symbol.asyncDispose](): Promise<void>;
}
export {};
