// Generated from ../src by `just _javascript-client`. Do not edit.
import type { ClientOptions, Fetch, TlsOptions } from "./settings.js";
/** A `fetch` with its connections. */
export interface Transport {
    readonly fetch: Fetch;
    /** Whether it may send a POST twice, and report only the second response. */
    readonly mayResend: boolean;
    close(): void;
}
/** Certificates as text. */
export type Pem = {
    readonly [name in keyof TlsOptions]: string;
};
export declare const isBrowser: boolean;
export declare function createTransport(options: ClientOptions): Transport;
/** Returns whether an error of Node or Deno proves that no connection was established. */
export declare function isConnectFailure(error: unknown): boolean;
export declare function describeFetchError(error: unknown): string;
