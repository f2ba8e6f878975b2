// Generated from ../src by `just _javascript-client`. Do not edit.
import { Endpoints } from "./endpoints.js";
import { type Problem, TranDBError } from "./errors.js";
import { type Target } from "./failed_attempts.js";
import { Failure } from "./response.js";
import type { Settings } from "./settings.js";
import { type Moment } from "./time.js";
import { type HttpRequest, type HttpResponse, type Transport } from "./transport.js";
/** A request that is safe to repeat. */
export interface Call<T> extends HttpRequest, Partial<Pick<Settings, "timeoutMs" | "attemptTimeoutMs" | "retries">> {
    readonly signal?: AbortSignal;
    /** The key or prefix whose shard's leader gets the first attempt. */
    readonly key?: string;
    /** Whether an attempt ends after `attemptTimeoutMs` even while bytes arrive. */
    readonly ignoresProgress?: boolean;
    /** The moment of the first copy of a write. It limits the retries. */
    readonly firstSent?: Moment;
    /** Receives the response of each attempt, whatever its status. */
    readonly onResponse?: (response: HttpResponse) => void;
    /** Returns the key or the prefix that the message of a failure names. */
    readonly targetOf?: (problem: Problem | undefined) => Target | undefined;
    /** Reads a successful response. */
    readonly read: (response: HttpResponse, endpoint: string) => T | Promise<T>;
}
type Success<T> = {
    readonly value: T;
    readonly response: HttpResponse;
    readonly failure?: undefined;
};
/** The end of a call without a success. */
export interface Failed {
    readonly failure: Failure;
    readonly message: string;
    /** `false` if no attempt has sent a byte. */
    readonly wasSent: boolean;
}
/** The end of a call. */
export type Result<T> = {
    /** Whether any failed attempt may have taken effect, or may yet. */
    readonly isOpen: boolean;
    /** Whether any attempt took so long that a proxy may have left a copy at another node. */
    readonly wasSlow: boolean;
} & (Success<T> | Failed);
/** The endpoints of a client, and its calls in progress. */
export declare class Sender {
    #private;
    readonly settings: Settings;
    readonly transport: Transport;
    readonly endpoints: Endpoints;
    constructor(settings: Settings, transport: Transport, { rotates }?: {
        rotates?: boolean | undefined;
    });
    /** Sends a call whose failure leaves nothing in doubt, such as a read. */
    send<T>(call: Call<T>): Promise<T>;
    /** Runs `work` once fewer than `concurrency` calls are in progress. */
    admit<T>({ signal, priority }: Pick<Call<T>, "signal" | "priority">, work: () => Promise<T>): Promise<T>;
    /** Refuses further calls, and waits for those in progress. */
    drain(): Promise<void>;
    /** Sends a call until it succeeds, fails for good, runs out of retries or time, or is cancelled. */
    exchange<T>(call: Call<T>): Promise<Result<T>>;
}
export declare function closedError(): TranDBError;
/** Returns a query with its `?`. It leaves out parameters that are `undefined` or `false`. */
export declare function toQuery(parameters: Readonly<Record<string, string | number | boolean | undefined>>): string;
export {};
