// Generated from ../src by `just _javascript-client`. Do not edit.
import type { Query } from "./attempt.js";
import { type Committed, type Write } from "./operations.js";
/** A write of one key. */
export type KeyWrite = Write & {
    readonly key: string;
};
/** Builds the request of a write with the given id, and further headers. */
export type KeyRoute = (id: string, headers?: Record<string, string>) => Query<Committed>;
/** Returns the route of a valid write without a condition, or `undefined` if the write needs a transaction. */
export declare function toKeyRoute(write: KeyWrite): KeyRoute | undefined;
