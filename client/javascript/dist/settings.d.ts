// Generated from ../src by `just _javascript-client`. Do not edit.
import { Database } from "./database.js";
import { Token } from "./token.js";
/** The part of `fetch` that the client needs. */
export type Fetch = (url: string, init: RequestInit) => Promise<Response>;
/** Certificates in PEM, for Node and Deno. A browser uses those of its own settings. */
export interface TlsOptions {
    /** The authorities to trust. Node then trusts no others, and Deno also its usual ones. */
    readonly ca?: string | Uint8Array;
    /** The client's certificate with its intermediates, for servers with `--tls-client-ca`. */
    readonly cert?: string | Uint8Array;
    /** The private key of `cert`. */
    readonly key?: string | Uint8Array;
}
/** The settings of a client. */
export interface ClientOptions {
    /**
     * The id of the database, or `"any"`. The default is the first database that responds. A call that reaches only
     * other databases fails with the code `wrong_database`.
     */
    readonly database?: string;
    /** The access token. With a token, `host:port` of another machine means `https`. */
    readonly token?: string;
    /** In place of `token`, in Node and Deno: the path of its file. The file is read again if the token is refused. */
    readonly tokenFile?: string;
    /** With it, an endpoint without a scheme means `https`. */
    readonly tls?: TlsOptions;
    /** The time of a call with all its attempts: 10,000 by default, at most 300,000. */
    readonly timeoutMs?: number;
    /** The time without progress after which an attempt ends: 40 % of `timeoutMs` by default. */
    readonly attemptTimeoutMs?: number;
    /** The retries of a call after a delay: 5 by default. Before them each endpoint is tried once. */
    readonly retries?: number;
    /** The most calls in progress: 64 by default. Further calls wait, and their timeout begins with their turn. */
    readonly concurrency?: number;
    /** Sends all requests, in place of `node:http` or the global `fetch`. */
    readonly fetch?: Fetch;
    /**
     * Whether `fetch` or a proxy may send a POST twice and report only the second response. The client then
     * acknowledges outcomes 30 seconds late, and aborts a write before it reports it as failed. The default is `false`
     * in Node and Deno, and `true` elsewhere or with a custom `fetch`.
     */
    readonly mayResend?: boolean;
}
/** The checked settings, apart from those of the transport. */
export interface Settings {
    /** URLs without a last slash, such as `http://127.0.0.1:8080`. Never empty. */
    readonly endpoints: readonly string[];
    readonly database: Database;
    readonly token: Token;
    readonly timeoutMs: number;
    readonly attemptTimeoutMs: number;
    readonly retries: number;
    readonly concurrency: number;
}
export declare function toSettings(endpoints: string | readonly string[], options: ClientOptions): Settings;
