// Generated from ../src by `just _javascript-client`. Do not edit.
/** The lock of a guard. */
interface GuardedLock {
    /** The identity of the lock's client. */
    readonly owner: object;
    readonly key: string;
    readonly version: string;
    readonly session: object | undefined;
    readonly onLoss: () => void;
}
/** The check of one lock in the writes of its scope. */
export declare class Guard {
    #private;
    constructor(lock: GuardedLock);
    /** Returns the guards that the current task has for a client. */
    static of(owner: object): Guard[];
    /** Runs `work`, and all tasks that it starts, without guards. */
    static outside<T>(work: () => T): T;
    /** Takes the current task out of the scopes of a session's locks. */
    static leaveSession(session: object): void;
    /** Calls `send` with the header of the guards. A write that begins during a release waits for its outcome. */
    static write<T>(guards: readonly Guard[], send: (headers?: Record<string, string>) => Promise<T>): Promise<T>;
    /** Guards the current task. The guard replaces that of an earlier, lost lock of the same key. */
    enter(isBlock: boolean): void;
    /** Takes the current task out of the scope. The tasks that it has started stay inside. */
    leave(isBlock: boolean): void;
    /**
     * Calls `remove` once the guarded writes have ended, since the lock's removal would fail them. The guard ends for
     * all tasks if the holder has given the lock up in time, and `remove` does not find it lost.
     */
    release(isGivenUp: boolean, remove: () => Promise<boolean>): Promise<boolean>;
}
export {};
