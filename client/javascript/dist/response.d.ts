// Generated from ../src by `just _javascript-client`. Do not edit.
import { type ErrorDetails, type Problem, TranDBError } from "./errors.js";
import type { HttpResponse } from "./transport.js";
export declare const RECEIPT_HEADER = "trandb-receipt";
interface FailureDetails extends ErrorDetails {
    /** Whether the request may have taken effect, or may yet. */
    readonly isOpen: boolean;
    /** Whether a retry may succeed. */
    readonly isTransient: boolean;
    /** Whether another endpoint may do better. */
    readonly blamesEndpoint: boolean;
    readonly retryAfterMs?: number;
    readonly receipt?: string;
}
/** A failed attempt. It never leaves the client. */
export declare class Failure extends Error {
    readonly details: FailureDetails;
    constructor(message: string, details: FailureDetails);
    static unanswered(message: string, cause?: unknown): Failure;
    static ofNetwork(cause: unknown): Failure;
    static invalid(what: string, cause?: unknown): Failure;
    static ofProblem(problem: Problem, retryAfterMs?: number, receipt?: string): Failure;
    /** Reads a response that is no success. */
    static ofResponse({ status, header, body }: HttpResponse, method: string): Failure;
    /** Returns the error of a call that has changed nothing. */
    toError(message?: string): TranDBError;
}
/** Reads a response of which only the success matters. */
export declare function readNothing(): void;
export declare function readJson<T>({ body }: HttpResponse): T;
/** Returns the version in the `ETag`. A proxy that compresses may have weakened the tag. */
export declare function readVersion(response: HttpResponse): string;
export {};
