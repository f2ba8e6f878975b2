// Generated from ../src by `just _javascript-client`. Do not edit.
/** Shorter than the interval, so that lookups do not overlap. */
export declare const LOOKUP_TIMEOUT_MS = 2000;
/** The response to `GET /cluster`. */
export interface Report {
    readonly node: number | null;
    readonly groups: readonly {
        readonly shard: number | null;
        readonly leader: number | null;
    }[];
    readonly partitions?: readonly string[];
}
/** The leaders of a cluster, as far as the client knows them. */
export declare class LeaderCache {
    #private;
    /** Returns the leader of the key's shard, if it is responsive. That leader then owes an answer. */
    route(key: string): string | undefined;
    /** Records the answer to a call with a key. A leader that is cut off still answers other requests. */
    recordAnswer(endpoint: string): void;
    /** Counts a call, and returns whether its caller must start a lookup. */
    claimLookup(): boolean;
    forget(endpoint: string): void;
    /** Replaces the earlier report of `endpoint`. */
    update(endpoint: string, { node, groups, partitions }: Report): void;
}
