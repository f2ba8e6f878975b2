// Generated from ../src by `just _javascript-client`. Do not edit.
/** The largest response or event: all values that a transaction returns, fully escaped. */
export declare const RESPONSE_BYTES_MAX: number;
/** A request, without its endpoint. */
export interface HttpRequest {
    readonly method: string;
    /** The path with its query. */
    readonly path: string;
    /** JSON. */
    readonly body?: string;
    readonly headers?: Readonly<Record<string, string>>;
    /** `high` waits for no other call. `low` marks a request that the client sends for its own ends. */
    readonly priority?: "high" | "low";
    /** Whether a response with the status 200 has a `stream` in place of its `body`. */
    readonly isStreamed?: boolean;
}
/** A response that has arrived. */
export interface HttpResponse {
    readonly status: number;
    /** Returns the header whose name in lower case is `name`. */
    header(name: string): string | undefined;
    /** It may share its memory with other bytes, so a caller of the client gets a copy. */
    readonly body: Uint8Array;
    readonly stream?: BodyStream;
}
/** A body that is still arriving. */
export interface BodyStream {
    /** Returns the next chunk, or `undefined` at the end. */
    read(): Promise<Uint8Array | undefined>;
    close(): void;
}
/** A request on its way. */
export interface PendingRequest {
    readonly response: Promise<HttpResponse>;
    /** Closes the connection, unless the whole response has arrived. */
    cancel(): void;
}
/** The connections of a client. */
export interface Transport {
    /** Whether it may send a POST twice, and report only the second response. */
    readonly mayResend: boolean;
    send(endpoint: string, request: HttpRequest): PendingRequest;
    close(): void;
}
/** Certificates as text. */
export type Pem = {
    readonly [name in "ca" | "cert" | "key"]?: string;
};
