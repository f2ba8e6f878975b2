// Generated from ../src by `just _javascript-client`. Do not edit.
import { type CallOptions, type Integer, type Value } from "./arguments.js";
import { type Outcome, type WriteOptions } from "./committer.js";
import { Election } from "./election.js";
import type { Entry } from "./entry.js";
import { Lock, type LockOptions } from "./lock.js";
import type { Committed, Lifetime, Operations } from "./operations.js";
import { type Selection } from "./range.js";
import { Reader } from "./reader.js";
import { Session, type SessionOptions } from "./session.js";
import { type ClientOptions } from "./settings.js";
import { Snapshot, type SnapshotOptions } from "./snapshot.js";
import { Transaction, type TransactionOptions } from "./transaction.js";
import { Watch, type WatchOptions } from "./watch.js";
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
/**
 * A client of one database, over one or several endpoints. A process needs only one.
 *
 * Every write carries an id, so it is retried at any node and happens once. If a write throws, it has not happened,
 * unless the error is an `UnknownOutcomeError` or a `ResultLostError`.
 */
export declare class Client extends Reader {
    #private;
    /**
     * Creates a client, which connects with its first call.
     *
     * @param endpoints Each is `host:port` or a URL, and a string may have several between commas. Calls stay with one
     * endpoint while it responds, and fail over to the next.
     */
    constructor(endpoints: string | readonly string[], options?: ClientOptions);
    /** Returns the entries of up to 1,024 keys in their order, at one moment. A key without a value yields `null`. */
    getMany(keys: Iterable<string>, { signal }?: CallOptions): Promise<(Entry | null)[]>;
    /** Sets the value of `key`, and returns its new version. */
    put(key: string, value: Value, options?: PutOptions): Promise<string>;
    /** Deletes `key`, which need not have a value. */
    delete(key: string, options?: ConditionalOptions): Promise<void>;
    /** Adds to the integer under `key`, and returns the sum. A key without a value counts as 0. */
    add(key: string, amount?: Integer, options?: PutOptions): Promise<bigint>;
    /** Sets `key` to `least` unless it has a greater integer, and returns the greater one. */
    max(key: string, least: Integer, options?: PutOptions): Promise<bigint>;
    /** Appends to the value of `key`, and returns its entry. After a retry that is `null` if it was not retained. */
    append(key: string, suffix: Value, options?: PutOptions): Promise<Entry | null>;
    /** Lets `key` expire in `ttl` seconds, and keeps its value and version. Returns `false` if it has no value. */
    setTtl(key: string, ttl: number, options?: ConditionalOptions): Promise<boolean>;
    /** Like `setTtl`, but removes the expiry. */
    persist(key: string, options?: ConditionalOptions): Promise<boolean>;
    /**
     * Deletes the keys of a range, and returns their number. Up to 10,000 keys go at one moment. A larger range goes
     * page by page: an error then concerns only its page, and another call deletes the rest.
     */
    deleteRange(selection: Selection, { all, signal }?: DeleteRangeOptions): Promise<number>;
    /**
     * Runs `work`, commits its transaction, and returns its result. If anything that it read has changed, `work` runs
     * again, so it must have no other effects. If it throws, nothing is written.
     */
    transaction<T>(work: (tx: Transaction) => T | Promise<T>, options?: TransactionOptions): Promise<T>;
    /** Begins a transaction that the caller commits, and that is not run again. */
    begin(options?: CallOptions): Transaction;
    /** Commits checks, reads and writes in one request. A failed check throws a `ConflictError`. */
    commit(operations: Operations, options?: WriteOptions): Promise<Committed>;
    /** Returns the outcome of the write `id`, or `null` if the server does not know it. It may then still arrive. */
    outcome(id: string, { signal }?: CallOptions): Promise<Outcome | null>;
    /**
     * Aborts the write `id`, unless it has committed. After `not_committed` it never will. Call it within ten minutes
     * of the write: later the server has forgotten a commit.
     */
    abort(id: string, { signal }?: CallOptions): Promise<Outcome>;
    /** Watches the keys that start with `prefix`. It returns once the watch has begun. */
    watch(prefix?: string, options?: WatchOptions): Promise<Watch>;
    /** Like `watch`, for one key. */
    watchKey(key: string, options?: WatchOptions): Promise<Watch>;
    /** Returns a ticket, with which the `EventSource` of a page watches `prefix` for `ttl` seconds without the token. */
    watchTicket(prefix: string, { ttl, signal }?: CallOptions & {
        readonly ttl?: number;
    }): Promise<string>;
    /** Opens a snapshot of the keys that start with `prefix`. That briefly pauses their writers. */
    snapshot(prefix?: string, options?: SnapshotOptions): Promise<Snapshot>;
    /** Returns the snapshot that has this id, for example in another process. It sends nothing. */
    snapshotById(id: string): Snapshot;
    /** Opens a session, and renews it in the background until it is closed. */
    session(options?: SessionOptions): Promise<Session>;
    /** Returns the session that has this id, for example in another process. It sends nothing, and does not renew it. */
    sessionById(id: string): Session;
    /**
     * Acquires the lock `key`, and waits for as long as others hold it. Waiters succeed in no particular order, and a
     * lock is not reentrant. After an unknown outcome the key may stay locked until it expires or its session ends.
     */
    lock(key: string, options?: LockOptions): Promise<Lock>;
    /** Like `lock`, but returns `null` if the lock is held. */
    tryLock(key: string, options?: LockOptions): Promise<Lock | null>;
    /** Runs `work` under the lock `key`, and returns its result. A lock whose release fails expires by itself. */
    withLock<T>(key: string, work: (lock: Lock) => T | Promise<T>, options?: Omit<LockOptions, "session">): Promise<T>;
    /** Returns the election that has the key `key`. It sends nothing. */
    election(key: string): Election;
    /** Returns the server's limits, as `GET /limits` has them. */
    limits({ signal }?: CallOptions): Promise<Record<string, number>>;
    /**
     * Ends the client's watches, locks and renewed sessions, waits for its calls, and sends its last acknowledgements.
     * It never throws: what it cannot end expires. A process also exits without it.
     */
    close(): Promise<void>;
    [Symbol.asyncDispose](): Promise<void>;
}
