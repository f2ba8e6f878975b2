// Generated from ../src by `just _javascript-client`. Do not edit.
import { type Query, type Success } from "./attempt.js";
import type { Problem } from "./errors.js";
import { type Target } from "./failed_attempts.js";
import { Failure } from "./response.js";
import type { Router } from "./router.js";
import type { Settings } from "./settings.js";
import { type Moment } from "./time.js";
/** A request that is safe to repeat. */
export interface Call<T> extends Query<T>, Partial<Pick<Settings, "timeoutMs" | "attemptTimeoutMs" | "retries">> {
    readonly signal?: AbortSignal;
    /** The key or prefix whose shard's leader gets the first attempt. */
    readonly key?: string;
    /** Whether each copy takes effect, as when it opens a session. Such a call sends no hedge. */
    readonly lacksId?: boolean;
    /** The moment of the first copy of a write. It limits the retries. */
    readonly firstSent?: Moment;
    /** Returns the key or the prefix that the message of a failure names. */
    readonly targetOf?: (problem: Problem | undefined) => Target | undefined;
}
/** The end of a call without a success. */
export interface Failed {
    readonly failure: Failure;
    readonly message: string;
    /** `false` if no attempt has sent a byte of the request. */
    readonly wasSent: boolean;
}
/** The end of a call. */
export type Result<T> = (Success<T> | Failed) & {
    /** Whether any failed attempt may have taken effect, or may yet. */
    readonly isOpen: boolean;
    /** Whether any attempt took so long that a proxy may have left a copy at another node. */
    readonly wasSlow: boolean;
};
/** The attempts of one call. */
export declare class Exchange<T> {
    #private;
    constructor(router: Router, call: Call<T>);
    /** Sends the call until it is answered, fails for good, runs out of retries or time, or is cancelled. */
    run(): Promise<Result<T>>;
}
