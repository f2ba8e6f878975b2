// Generated from ../src by `just _javascript-client`. Do not edit.
import { TranDBError } from "./errors.js";
import { Failure } from "./response.js";
import type { Settings } from "./settings.js";
import type { Transport } from "./transport.js";
/** One attempt of a call. */
export interface Attempt {
    readonly endpoint: string;
    /** Closes the connection. */
    readonly controller: AbortController;
}
/** A request that is safe to repeat. */
export interface Call<T> extends Partial<Pick<Settings, "timeoutMs" | "attemptTimeoutMs" | "retries">> {
    readonly method: string;
    readonly path: string;
    /** JSON. */
    readonly body?: string;
    readonly headers?: Readonly<Record<string, string>>;
    readonly signal?: AbortSignal;
    /** `high` waits for no other call. `low` marks a request that only acknowledges outcomes. */
    readonly priority?: "high" | "low";
    /** The wall time from which no attempt begins. The monotonic clock may stand still while the machine sleeps. */
    readonly notAfter?: number;
    /** Reads a successful response. */
    readonly read: (response: Response, attempt: Attempt) => Promise<T>;
}
/** The end of a call. */
export type Result<T> = {
    /** Whether any failed attempt may have taken effect, or may yet. */
    readonly isOpen: boolean;
} & ({
    readonly value: T;
    readonly failure?: undefined;
} | {
    readonly failure: Failure;
    readonly message: string;
});
/** The endpoints of a client, and its calls in progress. */
export declare class Sender {
    #private;
    readonly settings: Settings;
    readonly transport: Transport;
    constructor(settings: Settings, transport: Transport);
    /** Sends a call whose failure leaves nothing in doubt, such as a read. */
    send<T>(call: Call<T>): Promise<T>;
    /** Runs `work` once fewer than `concurrency` calls are in progress. */
    admit<T>({ signal, priority }: Pick<Call<T>, "signal" | "priority">, work: () => Promise<T>): Promise<T>;
    /** Refuses further calls, and waits for those in progress. */
    drain(): Promise<void>;
    /** Sends a call until it succeeds, fails for good, runs out of retries or time, or is cancelled. */
    exchange<T>(call: Call<T>): Promise<Result<T>>;
    /** Returns the endpoint after `failed`. Later calls use it too, unless they have moved on already. */
    failOver(failed: string): string;
}
export declare function closedError(): TranDBError;
/** Returns a query with its `?`. It leaves out parameters that are `undefined` or `false`. */
export declare function toQuery(parameters: Readonly<Record<string, string | number | boolean | undefined>>): string;
