// Generated from ../src by `just _javascript-client`. Do not edit.
import { type CallOptions } from "./arguments.js";
import { Election } from "./election.js";
import { JobQueue } from "./job_queue.js";
import { Lock, type LockOptions } from "./lock.js";
import { RateLimit, type RateLimitOptions } from "./rate_limit.js";
import { Session, type SessionOptions } from "./session.js";
import { type ClientOptions } from "./settings.js";
import { Snapshot, type SnapshotOptions } from "./snapshot.js";
import { type StaleOptions, StaleReader } from "./stale.js";
import { Transaction, type TransactionOptions } from "./transaction.js";
import { Watch, type WatchOptions } from "./watch.js";
import { Worker } from "./worker.js";
import { Writer } from "./writer.js";
/**
 * A client of one database, over one or several endpoints. A process needs only one.
 *
 * Every write carries an id, so it is retried at any node and happens once. If a write throws, it has not happened,
 * unless the error is an `UnknownOutcomeError` or a `ResultLostError`.
 */
export declare class Client extends Writer {
    #private;
    /**
     * Creates a client, which connects with its first call.
     *
     * @param endpoints Each is `host:port` or a URL, and a string may have several between commas. A call goes to the
     * endpoint that leads its key's shard, or else to the first endpoint, until that one fails or is silent. Without
     * this argument the client reads `TRANDB_ENDPOINT`, and the variables of the database, token and certificates.
     */
    constructor(endpoints?: string | readonly string[], options?: ClientOptions);
    /**
     * Runs `work`, commits its transaction, and returns its result. If anything that it read has changed, `work` runs
     * again, so it must have no other effects. If it throws, nothing is written.
     *
     * `work` reads and writes through `tx`. A read or a write through this client fails the transaction with an
     * `InvalidArgumentError`. Browsers detect that only before the first `await` of `work`.
     */
    transaction<T>(work: (tx: Transaction) => T | Promise<T>, options?: TransactionOptions, ...rest: never[]): Promise<T>;
    /** Begins a transaction that the caller commits or rolls back, and that is not run again. */
    begin(options?: CallOptions, ...rest: never[]): Transaction;
    /** Watches the keys that start with `prefix`. It returns once the watch has begun. */
    watch(prefix?: string, options?: WatchOptions, ...rest: never[]): Promise<Watch>;
    /** Like `watch`, for one key. */
    watchKey(key: string, options?: WatchOptions, ...rest: never[]): Promise<Watch>;
    /** Returns a ticket, with which the `EventSource` of a page watches `prefix` for `ttl` seconds without the token. */
    watchTicket(prefix: string, options?: CallOptions & {
        readonly ttl?: number;
    }, ...rest: never[]): Promise<string>;
    /** Opens a snapshot of the keys that start with `prefix`. That briefly pauses their writers. */
    snapshot(prefix?: string, options?: SnapshotOptions, ...rest: never[]): Promise<Snapshot>;
    /** Returns the snapshot that has this id, for example in another process. It sends nothing. */
    snapshotById(id: string, ...rest: never[]): Snapshot;
    /** Returns a read-only view whose reads need no majority, and may miss recent writes. It sends nothing. */
    stale(options?: StaleOptions, ...rest: never[]): StaleReader;
    /** Opens a session, and renews it in the background until it is closed. */
    session(options?: SessionOptions, ...rest: never[]): Promise<Session>;
    /** Returns the session that has this id, for example in another process. It sends nothing, and does not renew it. */
    sessionById(id: string, ...rest: never[]): Session;
    /**
     * Acquires the lock `key`, and waits for as long as others hold it. Once it has found the lock held, it outlasts
     * outages. A lock is not reentrant. After an unknown outcome the key expires, or is removed in the background.
     *
     * The lock guards the writes of the function that awaits this call, and of all that this function then calls or
     * starts, until `release`. A caller to which the function returns the lock is not guarded.
     */
    lock(key: string, options?: LockOptions, ...rest: never[]): Promise<Lock>;
    /** Like `lock`, but returns `null` if the lock is held. */
    tryLock(key: string, options?: LockOptions, ...rest: never[]): Promise<Lock | null>;
    /**
     * Runs `work` under the lock `key`, and returns its result. The lock guards the writes of `work`. If the lock was
     * lost meanwhile, or may have been, the call throws a `LeaseEndedError` once `work` has ended. A lock whose release
     * fails expires by itself.
     */
    withLock<T>(key: string, work: (lock: Lock) => T | Promise<T>, options?: Omit<LockOptions, "session">, ...rest: never[]): Promise<T>;
    /** Returns the election that has the key `key`. It sends nothing. */
    election(key: string, ...rest: never[]): Election;
    /** Returns the queue `name`. It sends nothing. */
    queue<T = unknown>(name: string, ...rest: never[]): JobQueue<T>;
    /** Returns the rate limit `name`. It sends nothing. */
    rateLimit(name: string, options: RateLimitOptions, ...rest: never[]): RateLimit;
    /**
     * Starts to call `work` in the background: at once, and then once in each period, in one of all processes. Periods
     * are whole seconds, and count from 1970. The writes of `tx` commit once for a period. A run that fails is repeated
     * after a growing pause. Missed periods are not made up.
     */
    every(name: string, period: number, work: (tx: Transaction) => unknown, ...rest: never[]): Worker;
    /** Returns the server's limits, as `GET /limits` has them. */
    limits(options?: CallOptions, ...rest: never[]): Promise<Record<string, number>>;
    /**
     * Stops the client's workers, ends its watches, locks and renewed sessions, waits for its calls, and sends its last
     * acknowledgements. It never throws: what it cannot end expires. A process also exits without it.
     */
    close(): Promise<void>;
    [Symbol.asyncDispose](): Promise<void>;
}
