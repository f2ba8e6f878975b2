// Generated from ../src by `just _javascript-client`. Do not edit.
import { type Database } from "./database.js";
import type { Problem } from "./errors.js";
import { Failure } from "./response.js";
import type { Settings } from "./settings.js";
import { type HttpRequest, type HttpResponse, type Peer, type Transport } from "./transport.js";
/** A request, and the way to read its response. */
export interface Query<T> extends HttpRequest {
    /** Whether it sends or aborts a write, or opens, renews or ends a session. */
    readonly mayWrite?: boolean;
    /** Whether an attempt ends after its `timeoutMs` even while bytes arrive. */
    readonly ignoresProgress?: boolean;
    /** The size of the value in a write of one key. It counts in place of the body, which base64 may have inflated. */
    readonly valueBytes?: number;
    /** Converts each error of the server before the client interprets it. */
    readonly convertProblem?: (problem: Problem) => Problem;
    /** Receives the response of each attempt, whatever its status. */
    readonly onResponse?: (response: HttpResponse) => void;
    /** Reads a successful response. */
    readonly read: (response: HttpResponse, peer: Peer) => T | Promise<T>;
}
/** The destination and the limits of an attempt. */
export interface Attempt extends Peer {
    /** The time without progress after which the attempt ends. */
    readonly timeoutMs: number;
    /** A shorter limit for the lookup, the connection and its handshake. */
    readonly connectMs?: number;
    readonly deadline: number;
    signal: AbortSignal | undefined;
    /** Called when the attempt is silent. It may replace `signal`. The attempt goes on. */
    readonly onSilent?: () => void;
    /** It gives the request its header, and learns from the response. A lookup of leaders has none. */
    readonly database?: Database;
}
type Network = {
    readonly settings: Settings;
    readonly transport: Transport;
};
export type Success<T> = {
    readonly value: T;
    readonly response: HttpResponse;
    readonly failure?: undefined;
};
export type Outcome<T> = Success<T> | Failure;
/** Ends within the limits of `attempt`, even if a custom `fetch` ignores its signal. Records the peer's address. */
export declare function runAttempt<T>(network: Network, query: Query<T>, attempt: Attempt): Promise<Outcome<T>>;
export {};
