// Generated from ../src by `just _javascript-client`. Do not edit.
import { type CallOptions, type Integer, type Value } from "./arguments.js";
import { type Committer, type Inspection, type Outcome, type WriteOptions } from "./committer.js";
import type { Entry } from "./entry.js";
import type { Committed, Lifetime, Operations, PutLifetime } from "./operations.js";
import { type Selection } from "./range.js";
import { Reader, type ReadSender } from "./reader.js";
/** Keys with their values: a `Map`, a list of pairs, or an object. */
export type KeyValues = Iterable<readonly [string, Value]> | Readonly<Record<string, Value>>;
/** The options of the write of one key. */
export interface ConditionalOptions extends WriteOptions {
    /** Writes only if the key has this version, or with `null` no value. Otherwise the call throws a `ConflictError`. */
    readonly ifVersion?: string | null;
}
/** The options of a write that gives a key a value. */
export interface PutOptions extends ConditionalOptions, Lifetime {
}
/** The options of the deletion of a range. */
export interface DeleteRangeOptions extends CallOptions {
    /** Allows a range without prefix and bounds, which has all keys. */
    readonly all?: boolean;
}
/** The reads and writes of a client, on which its transactions and locks build. */
export declare class Writer extends Reader {
    #private;
    constructor(sender: ReadSender, committer: Committer, inspect?: Inspection);
    /** Returns the entries of up to 1,024 keys in their order, at one moment. A key without a value yields `null`. */
    getMany(keys: Iterable<string>, options?: CallOptions, ...rest: never[]): Promise<(Entry | null)[]>;
    /** Sets the value of `key`, and returns its new version. */
    put(key: string, value: Value, options?: PutOptions & PutLifetime, ...rest: never[]): Promise<string>;
    /** Like `put`, with `value` as JSON. It refuses values that JSON would change, such as `NaN` or a `Date`. */
    putJson(key: string, value: unknown, options?: PutOptions & PutLifetime, ...rest: never[]): Promise<string>;
    /** Sets up to 1,024 keys of up to 16 MiB in one transaction. Returns the new version of each key. */
    putMany(entries: KeyValues, options?: WriteOptions & PutLifetime, ...rest: never[]): Promise<Map<string, string>>;
    /** Deletes `key`, which need not have a value. */
    delete(key: string, options?: ConditionalOptions, ...rest: never[]): Promise<void>;
    /** Deletes `key`, and returns whether it had a value. A repeat under the same `id` returns the same. */
    deleteIfExists(key: string, options?: WriteOptions, ...rest: never[]): Promise<boolean>;
    /** Adds to the integer under `key`, and returns the sum. A key without a value counts as 0. */
    add(key: string, amount?: Integer, options?: PutOptions, ...rest: never[]): Promise<bigint>;
    /** Sets `key` to `least` unless it has a greater integer, and returns the greater one. */
    max(key: string, least: Integer, options?: PutOptions, ...rest: never[]): Promise<bigint>;
    /** Appends to the value of `key`, and returns its entry. After a retry that is `null` if it was not retained. */
    append(key: string, suffix: Value, options?: PutOptions, ...rest: never[]): Promise<Entry | null>;
    /** Lets `key` expire in `ttl` seconds, and keeps its value and version. Returns `false` if it has no value. */
    setTtl(key: string, ttl: number, options?: ConditionalOptions, ...rest: never[]): Promise<boolean>;
    /** Like `setTtl`, but removes the expiry. */
    persist(key: string, options?: ConditionalOptions, ...rest: never[]): Promise<boolean>;
    /**
     * Deletes the keys of a range, and returns their number. The whole range was empty at some moment of the call.
     *
     * Up to 10,000 keys go in one transaction. A larger range first shrinks page by page: an error then concerns only its
     * page, and another call deletes the rest. If writers keep the range that large, the code is `range_not_empty`.
     */
    deleteRange(selection: Selection, options?: DeleteRangeOptions, ...rest: never[]): Promise<number>;
    /** Commits checks, reads and writes in one request. A failed check throws a `ConflictError`. */
    commit(operations: Operations, options?: WriteOptions, ...rest: never[]): Promise<Committed>;
    /** Returns the outcome of the write `id`, or `null` if the server does not know it. It may then still arrive. */
    outcome(id: string, options?: CallOptions, ...rest: never[]): Promise<Outcome | null>;
    /**
     * Aborts the write `id`, unless it has committed. After `not_committed` it never will. Call it within nine minutes
     * of the write: later the server may have forgotten a commit.
     */
    abort(id: string, options?: CallOptions, ...rest: never[]): Promise<Outcome>;
}
