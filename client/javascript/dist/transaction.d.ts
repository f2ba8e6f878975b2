// Generated from ../src by `just _javascript-client`. Do not edit.
import { type CallOptions, type Integer, type Value } from "./arguments.js";
import { type WriteOptions } from "./committer.js";
import type { KeyValue } from "./entry.js";
import type { Lock } from "./lock.js";
import { type Committed, type Lifetime, type PutLifetime, type SessionLike } from "./operations.js";
import { type Selection } from "./range.js";
import type { Writer } from "./writer.js";
/** The limits of the reruns of a transaction. */
export interface TransactionOptions extends CallOptions {
    /** The most reruns after a conflict: 50 by default. */
    readonly retries?: number;
    /** The time after which no rerun begins: that of the client by default. */
    readonly timeoutMs?: number;
}
/** The options of a transaction's read of a range. */
export interface RangeOptions {
    /** Reads only the first keys. A key that is created behind them causes no conflict. */
    readonly limit?: number;
    /** Begins with the greatest key. */
    readonly reverse?: boolean;
}
/**
 * One run of a transaction. Nothing is locked meanwhile, and an abandoned one leaves nothing behind.
 *
 * It behaves like sequential code: each read, write and condition sees the writes before it. Writes and conditions
 * are only buffered, so they need no `await`. Every read needs one.
 *
 * The conditions (`require…`) are tested at the commit, which throws an `UnmetConditionError` if one fails. Concurrent
 * writes cause no conflict while they hold, unless the commit has to read the key to combine its steps.
 */
export declare class Transaction {
    #private;
    /** Use `client.transaction` or `client.begin`. */
    constructor(client: Writer, signal: AbortSignal | undefined);
    /** Use `client.transaction`. */
    static run<T>(client: Writer, work: (tx: Transaction) => T | Promise<T>, options: TransactionOptions, defaultTimeoutMs: number): Promise<T>;
    /** Returns the key with its value, or `null` if it has none. */
    get(key: string, ...rest: never[]): Promise<KeyValue | null>;
    /** Returns the bytes of `key`, or `null` if it has no value. */
    getValue(key: string, ...rest: never[]): Promise<Uint8Array | null>;
    /** Like `client.getJson`. */
    getJson<T = unknown>(key: string, ...rest: never[]): Promise<T | null>;
    /** Like `get` for each key. The keys that were not read before come from one moment. */
    getMany(keys: Iterable<string>, ...rest: never[]): Promise<(KeyValue | null)[]>;
    /**
     * Returns the keys of a range with their values, at most 10,000 without `limit`. The commit conflicts if a key was
     * created, changed or deleted in the part that was read, so there are no phantoms. A commit has up to 16 ranges.
     */
    getRange(selection: Selection, options?: RangeOptions, ...rest: never[]): Promise<KeyValue[]>;
    /** Sets the value of `key`. It removes the key's expiry, unless `keepTtl` is set. */
    put(key: string, value: Value, options?: PutLifetime, ...rest: never[]): void;
    /** Like `client.putJson`. */
    putJson(key: string, value: unknown, options?: PutLifetime, ...rest: never[]): void;
    /** Deletes `key`, which need not have a value. */
    delete(key: string, ...rest: never[]): void;
    /** Deletes the keys that a range has at the commit: up to 10,000 in all ranges, with 1 MiB of names. */
    deleteRange(range: Selection, options?: {
        readonly all?: boolean;
    }, ...rest: never[]): void;
    /** Like `client.add`. It reads nothing, so it causes no conflict. */
    add(key: string, amount?: Integer, options?: Lifetime, ...rest: never[]): void;
    /** Like `client.max`. */
    max(key: string, least: Integer, options?: Lifetime, ...rest: never[]): void;
    /** Like `client.append`. */
    append(key: string, suffix: Value, options?: Lifetime, ...rest: never[]): void;
    /** Lets `key` expire `ttl` seconds after the commit. That fails with `key_not_found` if it has no value. */
    setTtl(key: string, ttl: number, ...rest: never[]): void;
    /** Like `setTtl`, but removes the expiry. */
    persist(key: string, ...rest: never[]): void;
    /** Commits only if `key` has a value. */
    requireExists(key: string, ...rest: never[]): void;
    /** Commits only if `key` has no value. */
    requireAbsent(key: string, ...rest: never[]): void;
    /** Commits only if `key` has exactly this value. */
    requireEquals(key: string, value: Value, ...rest: never[]): void;
    /** Commits only if `key` has an integer of at least `least`. A key without a value counts as 0. */
    requireAtLeast(key: string, least: Integer, ...rest: never[]): void;
    /** Commits only if `key` has an integer of at most `most`. A key without a value counts as 0. */
    requireAtMost(key: string, most: Integer, ...rest: never[]): void;
    /** Commits only if the range has no key. */
    requireEmpty(range: Selection, ...rest: never[]): void;
    /** Commits only if the range has at most `most` keys, with the transaction's writes so far. */
    requireCountAtMost(range: Selection, most: number, ...rest: never[]): void;
    /** Commits only while the session is alive. */
    requireSession(session: SessionLike, ...rest: never[]): void;
    /** Commits only while the lock or the leadership is held. */
    requireLock({ key, version }: Pick<Lock, "key" | "version">, ...rest: never[]): void;
    /** Commits a transaction of `client.begin`. It throws a `ConflictError` if anything that it read has changed. */
    commit(options?: WriteOptions, ...rest: never[]): Promise<Committed>;
    /** Ends the transaction without writing. */
    rollback(): void;
}
