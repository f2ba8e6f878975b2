// Generated from ../src by `just _javascript-client`. Do not edit.
import { type CallOptions, type Value } from "./arguments.js";
import type { Context } from "./context.js";
import { type Session } from "./session.js";
/** The options of a lock. Their `signal` ends only the wait for it. */
export interface LockOptions extends CallOptions {
    /** The seconds after its last renewal at which the lock expires: 30 by default. */
    readonly ttl?: number;
    /** Instead of `ttl`: the lock lasts as long as this session, so one renewal keeps any number of locks. */
    readonly session?: Session;
    /** The value of the key, such as the holder's name. It is empty by default. */
    readonly value?: Value;
    /** Whether the writes in the lock's scope commit only while it is held: `true` by default. */
    readonly guard?: boolean;
}
/**
 * A lock: a key that its holder has created. The client renews it until `release`.
 *
 * A process can pause for longer than any time to live, and then work on beside the next holder. So the resource
 * has to refuse the old holder. TranDB refuses the client's writes in the lock's scope with a `LeaseEndedError`. Send
 * `fencingToken` to other systems. In a browser, the scope is the whole client.
 *
 * A new value of the key has a new version, so it ends the lock, even if the holder writes it.
 */
export declare class Lock {
    #private;
    readonly key: string;
    /** The version of the key. */
    readonly version: string;
    private constructor();
    /** Use `client.tryLock`. */
    static tryAcquire(context: Context, key: string, options: LockOptions, isWaiter?: boolean): Promise<Lock | null>;
    /** Use `client.lock`. */
    static acquire(context: Context, key: string, options: LockOptions): Promise<Lock>;
    /** Acquires a lock, whose scope begins in each task that awaits the result. */
    static guardAwaiter<T extends Lock | null>(acquire: () => Promise<T>): Promise<T>;
    /** Use `client.withLock`. */
    static hold<T>(acquire: () => Promise<Lock>, work: (lock: Lock) => T | Promise<T>): Promise<T>;
    /** A number of up to 128 bits that is greater than that of every earlier holder. */
    get fencingToken(): bigint;
    /** Aborts with a `LeaseEndedError` once the lock is released or lost, or may have expired. */
    get signal(): AbortSignal;
    /** Renews the lock or its session now. Returns `false` if the lock is lost, or its `signal` has aborted. */
    renew(options?: CallOptions): Promise<boolean>;
    /**
     * Frees the lock. Returns `false` if it was not held any more. A later holder keeps its lock. After an error the
     * key expires by its `ttl`. Under a session the client repeats the release in the background.
     *
     * It first waits for the guarded writes that are under way. After a loss, only the calling function leaves the lock's
     * scope. The tasks that it has started stay guarded, and so does the function of `withLock`.
     */
    release(options?: CallOptions): Promise<boolean>;
    /** Releases the lock. It throws a `LeaseEndedError` if the lock was lost before, or may have been. */
    [Symbol.asyncDispose](): Promise<void>;
}
