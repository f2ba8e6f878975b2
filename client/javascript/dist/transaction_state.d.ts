// Generated from ../src by `just _javascript-client`. Do not edit.
import { type Entry, KeyValue } from "./entry.js";
import type { Check, Lifetime, Write } from "./operations.js";
import { type KeyRange, type Page } from "./range.js";
/** The checked write of one key. */
export type KeyWrite = {
    readonly key: string;
} & (Lifetime & {
    readonly op: "put" | "append";
    readonly value: Uint8Array;
} | Lifetime & {
    readonly op: "add" | "max";
    readonly number: bigint;
} | {
    readonly op: "delete" | "persist";
} | {
    readonly op: "ttl";
    readonly ttl: number;
});
/** The reads and the buffered writes of a transaction. */
export declare class TransactionState {
    #private;
    /** The checks that all reads are current. */
    get readChecks(): Check[];
    get writes(): Write[];
    /** Returns the key as the transaction sees it, `null` without a value, or `undefined` if that needs a read. */
    lookUp(key: string): KeyValue | null | undefined;
    /** If two concurrent reads fetch the same key, the first to return wins. */
    recordRead(key: string, entry: Entry | null): void;
    /** Records a page, and returns the keys that it covers as the transaction sees them, in their order. */
    recordPage({ range, entries }: Page): KeyValue[];
    /** Returns the size of a page of `range` that has `count` keys which this transaction has not deleted. */
    pageLimit(range: KeyRange, count: number): number;
    deleteRange(range: KeyRange): void;
    /** A put or a delete replaces an earlier write of its key, and additions add up. */
    buffer(write: KeyWrite): void;
}
