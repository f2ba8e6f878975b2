import {
  type CallOptions,
  checkCount,
  checkFields,
  checkHandle,
  checkKey,
  checkNoMore,
  checkPrefix,
  keyPath,
  signalOf,
  toKeys,
} from "./arguments.ts";
import { Entry, entryOfRow, type KeyInfo, type Row } from "./entry.ts";
import { InvalidArgumentError, onCode, UnavailableError } from "./errors.ts";
import { explainLostMoment, type HeldSnapshot, HOLD_SECONDS } from "./held_snapshot.ts";
import { fromJson } from "./json.ts";
import { compareKeys, type Page, pageOfRow, type PageRow, RANGE_KEYS_MAX, type Selection, toRange } from "./range.ts";
import { Failure, readJson, readVersion } from "./response.ts";
import { type Sender, toQuery } from "./sender.ts";
import type { HttpResponse } from "./transport.ts";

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

/** The options of a page, with the parameters by which a loop opens or reads its snapshot. */
type RangeQuery = KeyPageOptions & { readonly hold?: number; readonly snapshot?: string };

/** The part of a sender that reads use. */
export interface ReadSender extends Pick<Sender, "send"> {
  /** Keeps the snapshot of a loop alive. Without it, loops open no snapshot. */
  readonly hold?: (id: string) => HeldSnapshot;
}

/** The longest path and query of a read. Many proxies refuse more than 8 KiB. */
const TARGET_BYTES_MAX = 7 * 1024;
const KEYS_MAX = 1024;
const DELIMITERS_MAX = 8;
const LIST_LIMIT_MAX = 1000;
export const PAGE_FIELDS = ["after", "reverse", "limit", "signal"];

/** The reads that a client and a snapshot share. Keys come in the byte order of their UTF-8. */
export class Reader {
  readonly #sender: ReadSender;
  readonly #snapshot: string | undefined;

  constructor(sender: ReadSender, snapshot?: string) {
    this.#sender = sender;
    this.#snapshot = snapshot;
  }

  /** Returns the entry of `key`, or `null` if it has no value. */
  async get(key: string, options?: CallOptions, ...rest: never[]): Promise<Entry | null> {
    const read = (response: HttpResponse) => {
      const version = readVersion(response);
      return response.mayBeCut ? undefined : new Entry(key, new Uint8Array(response.body), version, readTtl(response));
    };
    const entry = await this.#readKey("GET", key, signalOf(options, rest), read);
    if (entry !== undefined) return entry;
    // A proxy has hidden the end of the value. A page is JSON, in which a cut shows.
    const [first] = (await this.page(key, { ...options, limit: 1 })).entries;
    return first?.key === key ? first : null;
  }

  /** Returns the bytes of `key`, or `null` if it has no value. */
  async getValue(key: string, options?: CallOptions, ...rest: never[]): Promise<Uint8Array | null> {
    return (await this.get(key, options, ...rest))?.value ?? null;
  }

  /** Parses the value of `key` as JSON, or returns `null`. An integer that would be rounded throws a `RangeError`. */
  async getJson<T = unknown>(key: string, options?: CallOptions, ...rest: never[]): Promise<T | null> {
    return fromJson<T>(await this.get(key, options, ...rest));
  }

  /** Like `get`, without the value. */
  async stat(key: string, options?: CallOptions, ...rest: never[]): Promise<KeyInfo | null> {
    const info = await this.#readKey("HEAD", key, signalOf(options, rest), (response) => {
      const size = response.header("content-encoding") ? NaN : Number(response.header("content-length"));
      return { key, version: readVersion(response), size, ttl: readTtl(response) };
    }).catch(onCode("misdirected", undefined));
    if (info !== undefined && !Number.isNaN(info?.size)) return info;
    // Only GET tells the cause of a 421, or a size that a compressing proxy has hidden.
    const entry = await this.get(key, options);
    return entry && { key, version: entry.version, size: entry.value.length, ttl: entry.ttl };
  }

  /** Returns the entries of any number of keys, in their order. A key without a value yields `null`. */
  async getMany(keys: Iterable<string>, options?: CallOptions, ...rest: never[]): Promise<(Entry | null)[]> {
    const signal = signalOf(options, rest);
    const all = toKeys(keys);
    const distinct = [...new Set(all)];
    const found = new Map<string, Entry | null>();
    while (found.size < distinct.length) {
      let path = `/values${toQuery({ snapshot: this.#snapshot })}`;
      const batch: string[] = [];
      for (const key of distinct.slice(found.size, found.size + KEYS_MAX)) {
        const parameter = `${path.includes("?") ? "&" : "?"}key=${encodeURIComponent(key)}`;
        if (path.length + parameter.length > TARGET_BYTES_MAX) break;
        path += parameter;
        batch.push(key);
      }
      const read = (response: HttpResponse) => {
        const { values } = readJson<{ values: Row[] }>(response);
        if (batch.some((key, index) => values[index].key !== key)) throw Failure.invalid("has other keys");
        return values.map(entryOfRow);
      };
      const entries = await this.#sender.send({ method: "GET", path, key: batch[0], signal, read });
      batch.forEach((key, index) => found.set(key, entries[index]));
    }
    return all.map((key) => found.get(key) ?? null);
  }

  /**
   * Yields the keys of a range at one moment. A loop over several pages keeps a snapshot open until it ends. If the
   * server loses that snapshot, the loop throws an `UnavailableError`.
   */
  keys(range: Selection = "", options: LoopOptions = {}, ...rest: never[]): Listing<KeyInfo> {
    checkNoMore(rest);
    return this.#loop("/keys", range, options, LIST_LIMIT_MAX, (page: KeyPage) => page.keys);
  }

  /** Like `keys`, with the values. */
  entries(range: Selection = "", options: LoopOptions = {}, ...rest: never[]): Listing<Entry> {
    checkNoMore(rest);
    return this.#loop("/values", range, options, RANGE_KEYS_MAX, (page: PageRow) => pageOfRow(page).entries);
  }

  /** Returns one page of keys at one moment: 100 by default, and up to 1,000. */
  async keyPage(range: Selection = "", options: KeyPageOptions = {}, ...rest: never[]): Promise<KeyPage> {
    checkFields(options, [...PAGE_FIELDS, "consistent"], rest);
    const { keys, next } = await this.#readRange<KeyPage>("/keys", range, options, LIST_LIMIT_MAX);
    return { keys, next };
  }

  /**
   * Like `keyPage`, but keys with a delimiter after the prefix are grouped into folders, as in S3. There are one to
   * eight delimiters. A folder counts as one key, and costs as much.
   */
  async folderPage(
    range: Selection,
    delimiter: string | readonly string[],
    options: KeyPageOptions = {},
    ...rest: never[]
  ): Promise<FolderPage> {
    checkFields(options, [...PAGE_FIELDS, "consistent"], rest);
    const delimiters = [delimiter].flat().map((text) => checkPrefix(text, "A delimiter"));
    checkCount("The number of delimiters", delimiters.length, 1, DELIMITERS_MAX);
    if (delimiters.includes("")) throw new InvalidArgumentError("A delimiter must not be empty.");
    const page = await this.#readRange<FolderPage>("/keys", range, options, LIST_LIMIT_MAX, delimiters);
    return { keys: page.keys, folders: page.folders ?? [], next: page.next };
  }

  /** Returns one page of entries at one moment: 1,000 by default, and up to 10,000. A page may end sooner. */
  async page(range: Selection = "", options: PageOptions = {}, ...rest: never[]): Promise<Page> {
    checkFields(options, PAGE_FIELDS, rest);
    return pageOfRow(await this.#readRange<PageRow>("/values", range, options, RANGE_KEYS_MAX));
  }

  /** Counts the keys of a range at one moment. */
  async count(range: Selection = "", options: ConsistencyOptions = {}, ...rest: never[]): Promise<number> {
    checkFields(options, ["consistent", "signal"], rest);
    return (await this.#readRange<{ count: number }>("/count", range, options, 0)).count;
  }

  /** Yields the items of all pages. If there are several, they come from a snapshot that lasts as long as the loop. */
  async *#loop<P, T>(
    route: string,
    range: Selection,
    options: LoopOptions,
    limitMax: number,
    itemsOf: (page: P) => T[],
  ): Listing<T> {
    const { consistent, ...iteration } = checkFields(options, [...PAGE_FIELDS, "pageSize", "consistent"]);
    const hold = consistent === false || this.#snapshot ? undefined : this.#sender.hold;
    let held: HeldSnapshot | undefined;
    const read = async (query: RangeQuery): Promise<[T[], string | null]> => {
      const page = await this.#readRange<P & { next: string | null; snapshot?: string }>(route, range, query, limitMax);
      if (query.hold && page.next !== null) held = hold!(checkHandle(page.snapshot, "loop's snapshot"));
      return [itemsOf(page), page.next];
    };
    try {
      yield* iterate(iteration, async (page) => {
        if (!hold) return await read({ ...page, consistent });
        if (held) return await read({ ...page, snapshot: held.id }).catch(explainLostMoment);
        if (page.limit === options.limit) {
          // The whole loop fits one page, unless the server ends that page early.
          const [items, next] = await read(page);
          if (next === null || items.length === page.limit) return [items, next];
        }
        return await read({ ...page, hold: HOLD_SECONDS });
      });
    } finally {
      await held?.close();
    }
  }

  #readKey<T>(
    method: string,
    key: string,
    signal: AbortSignal | undefined,
    read: (response: HttpResponse) => T,
  ): Promise<T | null> {
    const path = keyPath(key) + (this.#snapshot ? `?snapshot=${this.#snapshot}` : "");
    const call = { method, path, key, signal, read, targetOf: () => ({ key }) };
    return this.#sender.send(call).catch(onCode("key_not_found", null));
  }

  async #readRange<T>(
    route: string,
    range: Selection,
    options: RangeQuery,
    limitMax: number,
    delimiters: readonly string[] = [],
  ): Promise<T> {
    const { after, reverse, limit, consistent, hold, snapshot = this.#snapshot, signal } = options;
    if (after !== undefined) checkKey(after);
    if (limit !== undefined) checkCount("limit", limit, 1, limitMax);
    const bounds = toRange(range);
    const moment = snapshot
      ? { snapshot }
      : { hold, consistent: route === "/values" ? undefined : consistent?.toString() };
    const path = route + toQuery({ ...bounds, after, reverse, limit, ...moment }) +
      delimiters.map((text) => `&delimiter=${encodeURIComponent(text)}`).join("");
    const read = (response: HttpResponse) => {
      const body = readJson<T & { next?: string | null; consistent?: boolean }>(response);
      // The pages of a listing must lead to its end.
      if (after !== undefined && body.next && compareKeys(body.next, after) * (reverse ? -1 : 1) <= 0) {
        throw Failure.invalid("has a next page that precedes it");
      }
      return body;
    };
    const call = { method: "GET", path, key: bounds.prefix, signal, read, lacksId: !!hold, targetOf: () => bounds };
    const body = await this.#sender.send(call);
    if (consistent && body.consistent === false) {
      throw new UnavailableError("The keys have kept changing, and the server could open no snapshot: try again.");
    }
    return body;
  }
}

function readTtl(response: HttpResponse): number | undefined {
  const ttl = response.header("ttl");
  return ttl === undefined ? undefined : Number(ttl);
}

/** Yields the items of successive pages. */
export async function* iterate<T>(
  options: IterationOptions,
  readPage: (options: PageOptions) => Promise<[T[], string | null]>,
): Listing<T> {
  const { reverse, signal, pageSize = LIST_LIMIT_MAX } = checkFields(options, [...PAGE_FIELDS, "pageSize"]);
  let { after } = options;
  for (let left = checkCount("limit", options.limit ?? Infinity, 0); left > 0;) {
    const [items, next] = await readPage({ after, reverse, signal, limit: Math.min(pageSize, left) });
    for (const item of items) {
      signal?.throwIfAborted();
      yield item;
    }
    if (next === null) return;
    left -= items.length;
    after = next;
  }
}
