// Generated from ../src by `just _javascript-client`. Do not edit.
import { type Integer, type Value } from "./arguments.js";
import { type Entry } from "./entry.js";
import { type Problem } from "./errors.js";
import type { Target } from "./failed_attempts.js";
import { type Bounds, type Page, type VersionedRange } from "./range.js";
import type { HttpResponse } from "./transport.js";
/** A session, or its id. */
export type SessionLike = string | {
    readonly id: string;
};
/** A requirement that holds before the writes. For `atLeast` and `atMost`, a key without a value counts as 0. */
export type Check = {
    readonly key: string;
    readonly version: string | null;
} | {
    readonly key: string;
    readonly exists: boolean;
} | {
    readonly key: string;
    readonly value: Value;
} | {
    readonly key: string;
    readonly atLeast: Integer;
    readonly atMost?: Integer;
} | {
    readonly key: string;
    readonly atMost: Integer;
} | VersionedRange | Bounds & {
    readonly countAtMost: Integer;
} | {
    readonly session: SessionLike;
};
/** A key, or a range. Without `limit` the whole range is read, which has at most 10,000 keys. */
export type Read = string | Bounds & {
    readonly limit?: number;
    readonly reverse?: boolean;
};
/** The end of a key that is written. With both options, the earlier end counts. */
export interface Lifetime {
    /** The seconds until the key expires. A put without it removes an expiry, and an update keeps one. */
    readonly ttl?: number;
    /** The session whose end deletes the key. */
    readonly session?: SessionLike;
}
/** The end of a key that is put. */
export interface PutLifetime extends Lifetime {
    /**
     * Keeps the key's expiry. `ttl` is then for a key without an expiry. A key of a session needs its `session`, or the
     * put is refused.
     */
    readonly keepTtl?: boolean;
}
/** A write of a transaction. */
export type Write = PutLifetime & {
    readonly op: "put";
    readonly key: string;
    readonly value: Value;
} | Lifetime & {
    readonly op: "put" | "append";
    readonly key: string;
    readonly value: Value;
} | Lifetime & {
    readonly op: "add" | "max";
    readonly key: string;
    readonly number: Integer;
} | {
    readonly op: "delete" | "persist";
    readonly key: string;
} | {
    readonly op: "ttl";
    readonly key: string;
    readonly ttl: number;
} | Bounds & {
    readonly op: "delete";
};
/** A transaction in one request. Each list names a key at most once. */
export interface Operations {
    readonly checks?: readonly Check[];
    readonly reads?: readonly Read[];
    readonly writes?: readonly Write[];
}
/** A committed transaction. */
export interface Committed {
    /** `undefined` if the transaction has needed no request. */
    readonly id: string | undefined;
    /** The new version of each key with a new value. */
    readonly versions: Map<string, string>;
    /** The keys that were read, in their order, as they were before the writes. */
    readonly entries: (Entry | null)[];
    /** The ranges that were read, in their order. */
    readonly pages: Page[];
    /** The new value of each key of an `add`, `append` or `max`. */
    readonly results: Map<string, Entry>;
    /** The number of keys in each deleted range. */
    readonly deleted: number[];
    /** Whether the four fields above are empty: the response was a repeated one, and they were not retained. */
    readonly resultsOmitted: boolean;
}
/** Valid operations. */
export interface EncodedOperations {
    /** The lists as members of a JSON object, without the braces. */
    readonly members: string;
    readonly hasWrites: boolean;
    readonly readCount: number;
    /** The key whose shard keeps the outcome. */
    readonly home: string;
    /** Returns the target of the operation that the server blames, or else the only key. */
    readonly targetOf: (problem: Problem | undefined) => Target | undefined;
}
export declare function sessionId(session: unknown): string;
export declare function encodeOperations(operations: Operations): EncodedOperations;
/** Refuses "at least 0" as the only check of a key that the commit subtracts from. It sees the key before that. */
export declare function checkZeroBounds({ checks, writes }: Operations): void;
export declare function emptyCommitted(id: string | undefined): Committed;
export declare function readCommitted(response: HttpResponse, { readCount }: EncodedOperations): Committed;
