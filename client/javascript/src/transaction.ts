// Optimistic transactions. The client remembers the version of each read and buffers the writes. One request commits
// them, if everything that was read is unchanged.

import {
  type CallOptions,
  checkCount,
  checkFields,
  checkKey,
  type Integer,
  toBytes,
  toInteger,
  toKeys,
  toTtl,
  type Value,
} from "./arguments.ts";
import type { Client } from "./client.ts";
import { ignoreLostResult } from "./committer.ts";
import type { KeyValue } from "./entry.ts";
import { ConflictError, type FailedCheck, InvalidArgumentError, TranDBError, UnmetConditionError } from "./errors.ts";
import type { Lock } from "./lock.ts";
import { type Check, type Committed, type Lifetime, sessionId, type SessionLike } from "./operations.ts";
import { type Selection, toDeletedRange, toRange } from "./range.ts";
import { backoffMs, now, sleep } from "./time.ts";
import { TransactionState } from "./transaction_state.ts";

/** The limits of the reruns of a transaction. */
export interface TransactionOptions extends CallOptions {
  /** The most reruns after a conflict: 50 by default. */
  readonly retries?: number;
  /** The time after which no rerun begins: that of the client by default. */
  readonly timeoutMs?: number;
}

/** The options of a transaction's read of a range. */
export interface RangeOptions {
  /** Reads only the first keys. A key that is created behind them causes no conflict. */
  readonly limit?: number;
  /** Begins with the greatest key. */
  readonly reverse?: boolean;
}

const RERUN_DELAY_MS_MIN = 5;
const RERUN_DELAY_MS_MAX = 250;

/**
 * One run of a transaction. Nothing is locked meanwhile, and an abandoned one leaves nothing behind.
 *
 * A read returns the transaction's own write, or else its earlier read, or else the current value. Writes and
 * conditions are only buffered, so they need no `await`. A put or a delete replaces an earlier write of its key,
 * additions add up, and any other second write of a key is an error.
 *
 * The server tests the conditions (`require…`) at the commit, before the writes. They read nothing, so concurrent
 * writes cause no conflict while they hold. Otherwise the commit throws an `UnmetConditionError`.
 */
export class Transaction {
  readonly #client: Client;
  readonly #options: CallOptions;
  readonly #conditions: Check[] = [];
  /** The required version of each lock. */
  readonly #locks = new Map<string, string>();
  #stateUntilEnd: TransactionState | undefined = new TransactionState();

  /** Use `client.transaction` or `client.begin`. */
  constructor(client: Client, { signal }: CallOptions) {
    this.#client = client;
    this.#options = { signal };
  }

  /** Use `client.transaction`. */
  static async run<T>(
    client: Client,
    work: (tx: Transaction) => T | Promise<T>,
    options: TransactionOptions & { readonly timeoutMs: number },
  ): Promise<T> {
    checkFields(options, ["retries", "timeoutMs", "signal"]);
    const retries = checkCount("retries", options.retries ?? 50, 0);
    const deadline = now() + checkCount("timeoutMs", options.timeoutMs, 0);
    for (let retry = 0;; retry++) {
      options.signal?.throwIfAborted();
      const result = await new Transaction(client, options).#runOnce(work);
      if (!(result instanceof ConflictError)) return result.value;
      const delayMs = backoffMs(retry, RERUN_DELAY_MS_MIN, RERUN_DELAY_MS_MAX);
      if (retry >= retries || now() + delayMs >= deadline) throw result;
      await sleep(delayMs, options.signal);
    }
  }

  /** Returns the key with its value, or `null` if it has none. */
  async get(key: string): Promise<KeyValue | null> {
    return (await this.getMany([key]))[0];
  }

  /** Like `get` for each key. The keys that were not read before come from one moment. */
  async getMany(keys: Iterable<string>): Promise<(KeyValue | null)[]> {
    const all = toKeys(keys);
    const unknown = all.filter((key) => this.#state.lookUp(key) === undefined);
    const entries = await this.#client.getMany(unknown, this.#options);
    unknown.forEach((key, index) => this.#state.recordRead(key, entries[index]));
    return all.map((key) => this.#state.lookUp(key) ?? null);
  }

  /**
   * Returns the keys of a range with their values, at most 10,000 without `limit`. The commit conflicts if a key was
   * created, changed or deleted in the part that was read, so there are no phantoms. A commit has up to 16 ranges.
   */
  async getRange(selection: Selection, options: RangeOptions = {}): Promise<KeyValue[]> {
    checkFields(options, ["limit", "reverse"]);
    const range = toRange(selection);
    const count = checkCount("limit", options.limit ?? Infinity, 0);
    const { reverse } = options;
    let found: KeyValue[] = [];
    // A page may be short, and the transaction's own deletions hide some of its keys.
    let after: string | undefined;
    while (found.length < count) {
      const pageLimit = this.#state.pageLimit(range, count - found.length);
      const read = { ...range, after, reverse, limit: count === Infinity ? undefined : pageLimit };
      const [page] = (await this.#client.commit({ reads: [read] }, this.#options)).pages;
      const visible = this.#state.recordPage(page);
      found = found.concat(reverse ? visible.reverse() : visible);
      if (page.next === null) break;
      after = page.next;
    }
    return found.slice(0, count);
  }

  /** Sets the value of `key`. */
  put(key: string, value: Value, options: Lifetime = {}): void {
    this.#state.buffer({ op: "put", key: checkKey(key), value: toBytes(value).slice(), ...toLifetime(options) });
  }

  /** Deletes `key`, which need not have a value. */
  delete(key: string): void {
    this.#state.buffer({ op: "delete", key: checkKey(key) });
  }

  /** Deletes the keys that a range has at the commit, up to 10,000. Only a put can write one of them afterwards. */
  deleteRange(range: Selection, { all }: { readonly all?: boolean } = {}): void {
    this.#state.deleteRange(toDeletedRange(range, all));
  }

  /** Like `client.add`. It reads nothing, so it causes no conflict. */
  add(key: string, amount: Integer = 1, options: Pick<Lifetime, "ttl"> = {}): void {
    checkFields(options, ["ttl"]);
    this.#state.buffer({ op: "add", key: checkKey(key), number: toInteger(amount), ...toLifetime(options) });
  }

  /** Like `client.max`. */
  max(key: string, least: Integer, options: Lifetime = {}): void {
    this.#state.buffer({ op: "max", key: checkKey(key), number: toInteger(least), ...toLifetime(options) });
  }

  /** Like `client.append`. */
  append(key: string, suffix: Value, options: Lifetime = {}): void {
    this.#state.buffer({ op: "append", key: checkKey(key), value: toBytes(suffix).slice(), ...toLifetime(options) });
  }

  /** Lets `key` expire `ttl` seconds after the commit. That fails with `key_not_found` if it has no value. */
  setTtl(key: string, ttl: number): void {
    this.#state.buffer({ op: "ttl", key: checkKey(key), ttl: toTtl(ttl) });
  }

  /** Like `setTtl`, but removes the expiry. */
  persist(key: string): void {
    this.#state.buffer({ op: "persist", key: checkKey(key) });
  }

  /** Commits only if `key` has a value. */
  requireExists(key: string): void {
    this.#require({ key: checkKey(key), exists: true });
  }

  /** Commits only if `key` has no value. */
  requireAbsent(key: string): void {
    this.#require({ key: checkKey(key), exists: false });
  }

  /** Commits only if `key` has exactly this value. */
  requireEquals(key: string, value: Value): void {
    this.#require({ key: checkKey(key), value: toBytes(value).slice() });
  }

  /** Commits only if `key` has an integer of at least `least`. A key without a value counts as 0. */
  requireAtLeast(key: string, least: Integer): void {
    this.#require({ key: checkKey(key), atLeast: toInteger(least) });
  }

  /** Commits only if `key` has an integer of at most `most`. A key without a value counts as 0. */
  requireAtMost(key: string, most: Integer): void {
    this.#require({ key: checkKey(key), atMost: toInteger(most) });
  }

  /** Commits only if the range has no key. */
  requireEmpty(range: Selection): void {
    this.#require({ ...toRange(range), version: null });
  }

  /** Commits only if the range has at most `most` keys. To add a key within a limit of 3, require at most 2. */
  requireCountAtMost(range: Selection, most: number): void {
    this.#require({ ...toRange(range), countAtMost: toInteger(most) });
  }

  /** Commits only while the session is alive. */
  requireSession(session: SessionLike): void {
    this.#require({ session: sessionId(session) });
  }

  /** Commits only while the lock or the leadership is held. */
  requireLock({ key, version }: Pick<Lock, "key" | "version">): void {
    if (this.#locks.get(checkKey(key)) === version && version !== undefined) return;
    this.#require({ key, version });
    this.#locks.set(key, version);
  }

  /** Commits a transaction of `client.begin`. It throws a `ConflictError` if anything that it read has changed. */
  async commit(): Promise<Committed> {
    const { readChecks, writes } = this.#state;
    this.rollback();
    // A key has at most one check of its version. The check of a lock covers a read that agrees with it.
    const reads = readChecks.filter((check) => {
      if (!("key" in check && "version" in check && this.#locks.has(check.key))) return true;
      if (this.#locks.get(check.key) === check.version) return false;
      const message = `The transaction has read another holder of the lock ${JSON.stringify(check.key)}.`;
      throw new UnmetConditionError(message, { code: "conflict" });
    });
    if (writes.length + this.#conditions.length === 0 && reads.length <= 1) {
      const empty = { entries: [], pages: [], deleted: [], resultsOmitted: false };
      return { id: undefined, versions: new Map(), results: new Map(), ...empty };
    }
    try {
      return await this.#client.commit({ checks: [...reads, ...this.#conditions], writes }, this.#options);
    } catch (error) {
      if (!(error instanceof ConflictError) || !await this.#failedByConditions(error.failed, reads)) throw error;
      throw new UnmetConditionError(error.message, { problem: error.problem });
    }
  }

  /** Ends the transaction without writing. */
  rollback(): void {
    this.#stateUntilEnd = undefined;
  }

  get #state(): TransactionState {
    if (this.#stateUntilEnd) return this.#stateUntilEnd;
    throw new InvalidArgumentError("The transaction has ended. Await each of its reads, and commit it at most once.");
  }

  #require(condition: Check): void {
    void this.#state;
    this.#conditions.push(condition);
  }

  /** Runs `work` and commits. Returns the conflict if the run has lost a race. */
  async #runOnce<T>(work: (tx: Transaction) => T | Promise<T>): Promise<{ value: T } | ConflictError> {
    let value: T;
    try {
      value = await work(this);
    } catch (error) {
      const reads = this.#stateUntilEnd?.readChecks ?? [];
      this.rollback();
      // Reads of different moments may show a state that never was, and so cause the exception.
      const isOfDatabase = error instanceof TranDBError && error.code !== "not_an_integer";
      const stale = reads.length > 1 && !isOfDatabase && await this.#check(reads);
      if (stale instanceof ConflictError) return stale;
      throw error;
    }
    // `work` has ended the transaction itself.
    if (!this.#stateUntilEnd) return { value };
    try {
      await this.commit().catch(ignoreLostResult);
      return { value };
    } catch (error) {
      if (error instanceof ConflictError && !(error instanceof UnmetConditionError)) return error;
      throw error;
    }
  }

  async #failedByConditions(failed: readonly FailedCheck[], reads: readonly Check[]): Promise<boolean> {
    const isCondition = ({ at, key, session }: FailedCheck) =>
      session !== undefined ||
      (at === undefined ? this.#locks.has(key ?? "") : Number(/^checks\[(\d+)\]$/.exec(at)?.[1]) >= reads.length);
    if (failed.length === 0 || !failed.every(isCondition)) return false;
    // The server may have stopped at the condition, which may derive from a stale read.
    return reads.length === 0 || await this.#check(reads) === undefined;
  }

  /** Returns the error of a transaction that has only these checks. */
  #check(checks: readonly Check[]): Promise<unknown> {
    return this.#client.commit({ checks }, this.#options).then(() => undefined, (error) => error);
  }
}

function toLifetime(options: Lifetime): Lifetime {
  checkFields(options, ["ttl", "session"]);
  const { ttl, session } = options;
  return {
    ttl: ttl === undefined ? undefined : toTtl(ttl),
    session: session === undefined ? undefined : sessionId(session),
  };
}
