// Generated from ../src by `just _javascript-client`. Do not edit.
import { type ErrorDetails, type Problem, TranDBError } from "./errors.js";
import type { HttpResponse } from "./transport.js";
export declare const RECEIPT_HEADER = "trandb-receipt";
interface FailureDetails extends ErrorDetails {
    /** Whether the request may have taken effect, or may yet. */
    readonly isOpen: boolean;
    /** Whether no byte of the request has left, so that not even a proxy has a copy. */
    readonly isUnsent?: boolean;
    /** Whether a retry at the same endpoint may succeed. */
    readonly isTransient: boolean;
    readonly retryAfterMs?: number;
    readonly receipt?: string;
}
/** A failed attempt. It never leaves the client. */
export declare class Failure extends Error {
    readonly details: FailureDetails;
    constructor(message: string, details: FailureDetails);
    /** Whether another endpoint may do better: TranDB has not answered, or the node cannot serve. */
    get blamesEndpoint(): boolean;
    get isWrongDatabase(): boolean;
    /** Whether the call goes on at another endpoint without a delay. */
    get failsOver(): boolean;
    /** Whether it is TranDB's answer to the call, which no further attempt would change. */
    get isFinal(): boolean;
    /** Whether a check has failed, or the id was aborted. That is the outcome of the id, so it holds for all copies. */
    get isConflict(): boolean;
    /** `isUnsent` says that the transport has sent no byte of the request. */
    static unanswered(message: string, isUnsent?: boolean): Failure;
    static ofNetwork(cause: unknown, isUnsent?: boolean): Failure;
    static invalid(what: string, cause?: unknown): Failure;
    static ofProblem(problem: Problem, retryAfterMs?: number, receipt?: string): Failure;
    /** Reads a response that is no success. */
    static ofResponse({ status, header, body }: HttpResponse, method: string, convert?: (problem: Problem) => Problem): Failure;
    /** Returns the error of a call that has changed nothing. */
    toError(message?: string): TranDBError;
}
/** Reads a response of which only the success matters. TranDB sends it with JSON, or without a body. */
export declare function readNothing(response: HttpResponse): void;
export declare function readJson<T>({ body }: HttpResponse): T;
/** Returns the version in the `ETag`. A proxy that compresses may have weakened the tag. */
export declare function readVersion(response: HttpResponse): string;
export {};
