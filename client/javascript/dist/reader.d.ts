// Generated from ../src by `just _javascript-client`. Do not edit.
import { type CallOptions } from "./arguments.js";
import { Entry, type KeyInfo } from "./entry.js";
import { type HeldSnapshot } from "./held_snapshot.js";
import { type Page, type Selection } from "./range.js";
import { type Sender } from "./sender.js";
/** The options of one page. */
export interface PageOptions extends CallOptions {
    /** Begins after this key in the listing's order, usually the `next` of the previous page. */
    readonly after?: string;
    /** Begins with the greatest key. */
    readonly reverse?: boolean;
    /** The most keys. */
    readonly limit?: number;
}
/** The options of an iteration over a range. Without `limit` it yields all keys. */
export interface IterationOptions extends PageOptions {
    /** The keys in one request: 1,000 by default. */
    readonly pageSize?: number;
}
/** The option of a count, a page of keys or a loop. */
export interface ConsistencyOptions extends CallOptions {
    /**
     * `true` by default: the call reads one moment, or fails with an `UnavailableError`. With `false` it opens no
     * snapshot, and a key that is written meanwhile may be missing or present.
     */
    readonly consistent?: boolean;
}
/** Keys without their values. */
export interface KeyPage {
    readonly keys: KeyInfo[];
    /** The `after` of the next page, or `null` at the end of the range. */
    readonly next: string | null;
}
/** The keys and folders below a prefix. */
export interface FolderPage extends KeyPage {
    /** The prefixes of the other keys, each up to its first delimiter. */
    readonly folders: string[];
}
/** The options of a loop over a range. */
export type LoopOptions = IterationOptions & ConsistencyOptions;
/** The items of a range, which are read page by page. */
export type Listing<T> = AsyncGenerator<T, void, undefined>;
type KeyPageOptions = PageOptions & ConsistencyOptions;
/** The part of a sender that reads use. */
export interface ReadSender extends Pick<Sender, "send"> {
    /** Keeps the snapshot of a loop alive. Without it, loops open no snapshot. */
    readonly hold?: (id: string) => HeldSnapshot;
}
export declare const PAGE_FIELDS: string[];
/** The reads that a client and a snapshot share. Keys come in the byte order of their UTF-8. */
export declare class Reader {
    #private;
    constructor(sender: ReadSender, snapshot?: string);
    /** Returns the entry of `key`, or `null` if it has no value. */
    get(key: string, options?: CallOptions, ...rest: never[]): Promise<Entry | null>;
    /** Returns the bytes of `key`, or `null` if it has no value. */
    getValue(key: string, options?: CallOptions, ...rest: never[]): Promise<Uint8Array | null>;
    /** Parses the value of `key` as JSON, or returns `null`. An integer that would be rounded throws a `RangeError`. */
    getJson<T = unknown>(key: string, options?: CallOptions, ...rest: never[]): Promise<T | null>;
    /** Like `get`, without the value. */
    stat(key: string, options?: CallOptions, ...rest: never[]): Promise<KeyInfo | null>;
    /** Returns the entries of any number of keys, in their order. A key without a value yields `null`. */
    getMany(keys: Iterable<string>, options?: CallOptions, ...rest: never[]): Promise<(Entry | null)[]>;
    /**
     * Yields the keys of a range at one moment. A loop over several pages keeps a snapshot open until it ends. If the
     * server loses that snapshot, the loop throws an `UnavailableError`.
     */
    keys(range?: Selection, options?: LoopOptions, ...rest: never[]): Listing<KeyInfo>;
    /** Like `keys`, with the values. */
    entries(range?: Selection, options?: LoopOptions, ...rest: never[]): Listing<Entry>;
    /** Returns one page of keys at one moment: 100 by default, and up to 1,000. */
    keyPage(range?: Selection, options?: KeyPageOptions, ...rest: never[]): Promise<KeyPage>;
    /**
     * Like `keyPage`, but keys with a delimiter after the prefix are grouped into folders, as in S3. There are one to
     * eight delimiters. A folder counts as one key, and costs as much.
     */
    folderPage(range: Selection, delimiter: string | readonly string[], options?: KeyPageOptions, ...rest: never[]): Promise<FolderPage>;
    /** Returns one page of entries at one moment: 1,000 by default, and up to 10,000. A page may end sooner. */
    page(range?: Selection, options?: PageOptions, ...rest: never[]): Promise<Page>;
    /** Counts the keys of a range at one moment. */
    count(range?: Selection, options?: ConsistencyOptions, ...rest: never[]): Promise<number>;
}
/** Yields the items of successive pages. */
export declare function iterate<T>(options: IterationOptions, readPage: (options: PageOptions) => Promise<[T[], string | null]>): Listing<T>;
export {};
