// Generated from ../src by `just _javascript-client`. Do not edit.
// Optimistic transactions. The client remembers the version of each read and buffers the writes. One request commits
// them, if everything that was read is unchanged.
import { checkCount, checkFields, checkKey, checkNoMore, toInteger, toKeys, toOwnBytes, toTtl } from "./arguments.js";
import { ignoreLostResult } from "./committer.js";
import { beginDraft, endDraft } from "./dropped_transactions.js";
import { ConflictError, InvalidArgumentError, TranDBError, UnmetConditionError } from "./errors.js";
import { fromJson, toJson } from "./json.js";
import { sessionId } from "./operations.js";
import { toDeletedRange, toRange } from "./range.js";
import { backoffMs, childController, nextTask, now, sleep } from "./time.js";
import { checkReads, commitState } from "./transaction_commit.js";
import { TransactionState } from "./transaction_state.js";
import { checkHasFinished } from "./unfinished_work.js";
const RERUN_DELAY_MS_MIN = 5;
const RERUN_DELAY_MS_MAX = 250;
/**
 * One run of a transaction. Nothing is locked meanwhile, and an abandoned one leaves nothing behind.
 *
 * It behaves like sequential code: each read, write and condition sees the writes before it. Writes and conditions
 * are only buffered, so they need no `await`. Every read needs one.
 *
 * The conditions (`require…`) are tested at the commit, which throws an `UnmetConditionError` if one fails. Concurrent
 * writes cause no conflict while they hold, unless the commit has to read the key to combine its steps.
 */
export class Transaction {
  #client;
  #options;
  #stateUntilEnd = new TransactionState();
  /** Whether `client.transaction` ends it, so that it cannot be dropped. */ #isManaged = false;
  #draft;
  #pendingReads = 0;
  #wasUsedAfterEnd = false;
  /** The commit, while it is under way. */ #committing;
  /** Use `client.transaction` or `client.begin`. */ constructor(client, signal){
    this.#client = client;
    this.#options = {
      signal
    };
  }
  /** Use `client.transaction`. */ static async run(client, work, options, defaultTimeoutMs) {
    checkFields(options, [
      "retries",
      "timeoutMs",
      "signal"
    ]);
    const retries = checkCount("retries", options.retries ?? 50, 0);
    const deadline = now() + checkCount("timeoutMs", options.timeoutMs ?? defaultTimeoutMs, 0);
    for(let retry = 0;; retry++){
      options.signal?.throwIfAborted();
      const result = await new Transaction(client, options.signal).#runOnce(work);
      if (!(result instanceof ConflictError)) return result.value;
      const delayMs = backoffMs(retry, RERUN_DELAY_MS_MIN, RERUN_DELAY_MS_MAX);
      if (retry >= retries || now() + delayMs >= deadline) throw result;
      await sleep(delayMs, options.signal);
    }
  }
  /** Returns the key with its value, or `null` if it has none. */ async get(key, ...rest) {
    checkNoMore(rest);
    const known = this.#state.lookUp(checkKey(key));
    if (known !== undefined) return known;
    const entry = await this.#track(this.#client.get(key, this.#options));
    this.#state.recordRead(key, entry);
    return this.#state.lookUp(key) ?? null;
  }
  /** Returns the bytes of `key`, or `null` if it has no value. */ async getValue(key, ...rest) {
    return (await this.get(key, ...rest))?.value ?? null;
  }
  /** Like `client.getJson`. */ async getJson(key, ...rest) {
    return fromJson(await this.get(key, ...rest));
  }
  /** Like `get` for each key. The keys that were not read before come from one moment. */ async getMany(keys, ...rest) {
    checkNoMore(rest);
    const all = toKeys(keys);
    const unknown = all.filter((key)=>this.#state.lookUp(key) === undefined);
    const entries = await this.#track(this.#client.getMany(unknown, this.#options));
    unknown.forEach((key, index)=>this.#state.recordRead(key, entries[index]));
    return all.map((key)=>this.#state.lookUp(key) ?? null);
  }
  /**
   * Returns the keys of a range with their values, at most 10,000 without `limit`. The commit conflicts if a key was
   * created, changed or deleted in the part that was read, so there are no phantoms. A commit has up to 16 ranges.
   */
  async getRange(selection, options = {}, ...rest) {
    checkFields(options, [
      "limit",
      "reverse"
    ], rest);
    const range = toRange(selection);
    const count = checkCount("limit", options.limit ?? Infinity, 0);
    const { reverse } = options;
    let found = [];
    // A page may be short, and the transaction's own deletions hide some of its keys.
    let after;
    while(found.length < count){
      const pageLimit = this.#state.pageLimit(range, count - found.length);
      const read = {
        ...range,
        after,
        reverse,
        limit: count === Infinity ? undefined : pageLimit
      };
      const [page] = (await this.#track(this.#client.commit({
        reads: [
          read
        ]
      }, this.#options))).pages;
      const visible = this.#state.recordPage(page);
      found = found.concat(reverse ? visible.reverse() : visible);
      if (page.next === null) break;
      after = page.next;
    }
    return found.slice(0, count);
  }
  /** Sets the value of `key`. It removes the key's expiry, unless `keepTtl` is set. */ put(key, value, options, ...rest) {
    const lifetime = toLifetime(options, [
      "ttl",
      "keepTtl",
      "session"
    ]);
    this.#addStep(key, {
      op: "put",
      value: toOwnBytes(value),
      keepTtl: options?.keepTtl,
      ...lifetime
    }, rest);
  }
  /** Like `client.putJson`. */ putJson(key, value, options, ...rest) {
    this.put(key, toJson(value), options, ...rest);
  }
  /** Deletes `key`, which need not have a value. */ delete(key, ...rest) {
    this.#addStep(key, {
      op: "delete"
    }, rest);
  }
  /** Deletes the keys that a range has at the commit: up to 10,000 in all ranges, with 1 MiB of names. */ deleteRange(range, options = {}, ...rest) {
    const deleted = toDeletedRange(range, checkFields(options, [
      "all"
    ], rest).all);
    this.#state.deleteRange(deleted);
    this.#recordWrite(deleted);
  }
  /** Like `client.add`. It reads nothing, so it causes no conflict. */ add(key, amount = 1, options, ...rest) {
    this.#addStep(key, {
      op: "add",
      number: toInteger(amount),
      ...toLifetime(options)
    }, rest);
  }
  /** Like `client.max`. */ max(key, least, options, ...rest) {
    this.#addStep(key, {
      op: "max",
      number: toInteger(least),
      ...toLifetime(options)
    }, rest);
  }
  /** Like `client.append`. */ append(key, suffix, options, ...rest) {
    this.#addStep(key, {
      op: "append",
      value: toOwnBytes(suffix),
      ...toLifetime(options)
    }, rest);
  }
  /** Lets `key` expire `ttl` seconds after the commit. That fails with `key_not_found` if it has no value. */ setTtl(key, ttl, ...rest) {
    this.#addStep(key, {
      op: "ttl",
      ttl: toTtl(ttl)
    }, rest);
  }
  /** Like `setTtl`, but removes the expiry. */ persist(key, ...rest) {
    this.#addStep(key, {
      op: "persist"
    }, rest);
  }
  /** Commits only if `key` has a value. */ requireExists(key, ...rest) {
    this.#require(key, {
      exists: true
    }, rest);
  }
  /** Commits only if `key` has no value. */ requireAbsent(key, ...rest) {
    this.#require(key, {
      exists: false
    }, rest);
  }
  /** Commits only if `key` has exactly this value. */ requireEquals(key, value, ...rest) {
    this.#require(key, {
      value: toOwnBytes(value)
    }, rest);
  }
  /** Commits only if `key` has an integer of at least `least`. A key without a value counts as 0. */ requireAtLeast(key, least, ...rest) {
    this.#require(key, {
      atLeast: toInteger(least)
    }, rest);
  }
  /** Commits only if `key` has an integer of at most `most`. A key without a value counts as 0. */ requireAtMost(key, most, ...rest) {
    this.#require(key, {
      atMost: toInteger(most)
    }, rest);
  }
  /** Commits only if the range has no key. */ requireEmpty(range, ...rest) {
    this.requireCountAtMost(range, 0, ...rest);
  }
  /** Commits only if the range has at most `most` keys, with the transaction's writes so far. */ requireCountAtMost(range, most, ...rest) {
    checkNoMore(rest);
    this.#state.requireCountAtMost(toRange(range), toInteger(most));
  }
  /** Commits only while the session is alive. */ requireSession(session, ...rest) {
    checkNoMore(rest);
    this.#state.requireSession(sessionId(session));
  }
  /** Commits only while the lock or the leadership is held. */ requireLock({ key, version }, ...rest) {
    if (typeof version !== "string") {
      throw new InvalidArgumentError("Expected a lock. Await the call that acquires it.");
    }
    this.#require(key, {
      version
    }, rest);
  }
  /** Commits a transaction of `client.begin`. It throws a `ConflictError` if anything that it read has changed. */ async commit(options = {}, ...rest) {
    const { id, signal } = checkFields(options, [
      "id",
      "signal"
    ], rest);
    const state = this.#state;
    const both = signal && childController(signal, this.#options.signal);
    try {
      return await (this.#committing = this.#commit(state, {
        id,
        signal: both?.signal ?? this.#options.signal
      }));
    } finally{
      this.#committing = undefined;
      both?.abort();
    }
  }
  /** Ends the transaction without writing. */ rollback() {
    this.#stateUntilEnd = undefined;
    if (this.#draft) endDraft(this.#draft);
  }
  get #state() {
    if (this.#stateUntilEnd) return this.#stateUntilEnd;
    this.#wasUsedAfterEnd = true;
    throw new InvalidArgumentError("The transaction has ended. Await each of its reads, and commit it at most once.");
  }
  #addStep(key, step, rest) {
    checkNoMore(rest);
    this.#state.addStep(checkKey(key), step);
    if (step.op !== "require") this.#recordWrite(key);
  }
  #recordWrite(target) {
    if (!this.#isManaged) this.#draft ??= beginDraft(this, {
      client: this.#client,
      target
    });
  }
  #require(key, condition, rest) {
    this.#addStep(key, {
      op: "require",
      condition
    }, rest);
  }
  #track(read) {
    this.#pendingReads++;
    return read.finally(()=>this.#pendingReads--);
  }
  async #commit(state, options) {
    this.rollback();
    const isReading = this.#pendingReads > 0;
    // A read that needs no request has ended already, but the code behind it may have yet to run.
    if (!isReading) await nextTask();
    if (isReading || this.#wasUsedAfterEnd) {
      throw new InvalidArgumentError("The transaction still has work under way. Nothing was written: await each read.");
    }
    return await commitState(this.#client, state, options);
  }
  /** Runs `work` and commits. Returns the conflict if the run has lost a race. */ async #runOnce(work) {
    this.#isManaged = true;
    let value;
    try {
      value = await work(this);
      if (typeof value === "object") await checkHasFinished(value);
    } catch (error) {
      const reads = this.#stateUntilEnd?.readChecks ?? [];
      this.rollback();
      // Reads of different moments may show a state that never was, and so cause the exception.
      const isOfDatabase = error instanceof TranDBError && error.code !== "not_an_integer";
      const stale = reads.length > 1 && !isOfDatabase && await checkReads(this.#client, reads, this.#options);
      if (stale instanceof ConflictError) return stale;
      throw error;
    }
    try {
      // `work` may have ended the transaction itself.
      const state = this.#stateUntilEnd;
      await (state ? this.#commit(state, this.#options) : this.#committing)?.catch(ignoreLostResult);
      return {
        value
      };
    } catch (error) {
      if (error instanceof ConflictError && !(error instanceof UnmetConditionError)) return error;
      throw error;
    }
  }
}
function toLifetime(options, fields = [
  "ttl",
  "session"
]) {
  if (options === undefined) return undefined;
  const { ttl, session } = checkFields(options, fields);
  return {
    ttl: ttl === undefined ? undefined : toTtl(ttl),
    session: session === undefined ? undefined : sessionId(session)
  };
}
