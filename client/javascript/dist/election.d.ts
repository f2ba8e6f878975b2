// Generated from ../src by `just _javascript-client`. Do not edit.
import { type CallOptions, type Value } from "./arguments.js";
import type { Context } from "./context.js";
import type { Entry } from "./entry.js";
import { Lock, type LockOptions } from "./lock.js";
/** The options of a campaign: a `session`, or else a `ttl`. */
export type CampaignOptions = Omit<LockOptions, "value">;
/**
 * An election: a lock whose value names the leader. Candidates write nothing while they wait, and win in no
 * particular order. The leadership is that `Lock`, with its guarantees and limits, and `release` steps down.
 */
export declare class Election {
    #private;
    readonly key: string;
    /** Use `client.election`. */
    constructor(context: Context, key: string);
    /** Waits until the caller is the leader, and publishes `value`. It guards writes as `client.lock` does. */
    campaign(value: Value, options?: CampaignOptions, ...rest: never[]): Promise<Lock>;
    /** Like `campaign`, but returns `null` if there is a leader. */
    tryCampaign(value: Value, options?: CampaignOptions, ...rest: never[]): Promise<Lock | null>;
    /** Returns the leader's value and fencing token, or `null` without a leader. */
    leader(options?: CallOptions, ...rest: never[]): Promise<Entry | null>;
    /**
     * Yields the `leader`, and then each different one. It may skip a short leadership or vacancy, but never returns
     * to an earlier leader. After its first read it outlasts outages. It ends when the client closes.
     */
    observe(options?: CallOptions): AsyncGenerator<Entry | null, void, undefined>;
}
