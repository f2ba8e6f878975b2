// Generated from ../src by `just _javascript-client`. Do not edit.
import { type ErrorDetails, type Problem, TranDBError } from "./errors.js";
/** The largest response or event: all values that a transaction returns, fully escaped. */
export declare const RESPONSE_BYTES_MAX: number;
interface FailureDetails extends ErrorDetails {
    /** Whether the request may have taken effect, or may yet. */
    readonly isOpen: boolean;
    /** Whether a retry may succeed. */
    readonly isTransient: boolean;
    /** Whether another endpoint may do better. */
    readonly blamesEndpoint: boolean;
    readonly retryAfterMs?: number;
}
/** A failed attempt. It never leaves the client. */
export declare class Failure extends Error {
    readonly details: FailureDetails;
    constructor(message: string, details: FailureDetails);
    static unanswered(message: string, cause?: unknown): Failure;
    static ofNetwork(cause: unknown): Failure;
    static invalid(what: string, cause?: unknown): Failure;
    static ofProblem(problem: Problem, retryAfterMs?: number): Failure;
    /** Reads a response that is no success. */
    static ofResponse(response: Response, method: string): Promise<Failure>;
    /** Returns the error of a call that has changed nothing. */
    toError(message?: string): TranDBError;
}
/** Returns the next chunk of a body, or `undefined` at its end. */
export declare function readChunk(reader: ReadableStreamDefaultReader<Uint8Array>): Promise<Uint8Array | undefined>;
export declare function readBody(response: Response): Promise<Uint8Array>;
export declare function readJson<T>(response: Response): Promise<T>;
/** Returns the version in the `ETag`. A proxy that compresses may have weakened the tag. */
export declare function readVersion(response: Response): string;
export {};
