// Generated from ../src by `just _javascript-client`. Do not edit.
var _computedKey;
import { checkFields, checkKey, checkPrefix, toBytes, toKeys, toTtl } from "./arguments.js";
import { abortCall, Committer, ignoreLostResult, outcomeCall } from "./committer.js";
import { Election } from "./election.js";
import { InvalidArgumentError, onCode, ResultLostError, UnavailableError, UnknownOutcomeError } from "./errors.js";
import { Lock } from "./lock.js";
import { toDeletedRange } from "./range.js";
import { Reader } from "./reader.js";
import { readJson } from "./response.js";
import { closedError, Sender, toQuery } from "./sender.js";
import { openSession, Session } from "./session.js";
import { toSettings } from "./settings.js";
import { openSnapshot, Snapshot } from "./snapshot.js";
import { Transaction } from "./transaction.js";
import { createTransport } from "./transport.js";
import { Watch } from "./watch.js";
const CONDITIONAL_FIELDS = [
  "ifVersion",
  "id",
  "signal"
];
const PUT_FIELDS = [
  ...CONDITIONAL_FIELDS,
  "ttl",
  "session"
];
const DELETED_PAGE_KEYS = 1000;
_computedKey = Symbol.asyncDispose;
/**
 * A client of one database, over one or several endpoints. A process needs only one.
 *
 * Every write carries an id, so it is retried at any node and happens once. If a write throws, it has not happened,
 * unless the error is an `UnknownOutcomeError` or a `ResultLostError`.
 */
export class Client extends Reader {
  #context;
  #committer;
  #closing = new AbortController();
  #closed;
  /**
   * Creates a client, which connects with its first call.
   *
   * @param endpoints Each is `host:port` or a URL, and a string may have several between commas. Calls stay with one
   * endpoint while it responds, and fail over to the next.
   */
  constructor(endpoints, options = {}){
    const sender = new Sender(toSettings(endpoints, options), createTransport(options));
    super(sender);
    this.#context = {
      client: this,
      sender,
      closing: this.#closing.signal,
      cleanups: new Set()
    };
    this.#committer = new Committer(sender);
  }
  /** Returns the entries of up to 1,024 keys in their order, at one moment. A key without a value yields `null`. */ async getMany(keys, { signal } = {}) {
    const all = toKeys(keys);
    const reads = [
      ...new Set(all)
    ];
    const entries = reads.length > 1 ? (await this.commit({
      reads
    }, {
      signal
    })).entries : await Promise.all(reads.map((key)=>this.get(key, {
        signal
      })));
    const found = new Map(reads.map((key, index)=>[
        key,
        entries[index]
      ]));
    return all.map((key)=>found.get(key) ?? null);
  }
  /** Sets the value of `key`, and returns its new version. */ async put(key, value, options = {}) {
    const committed = await this.#write({
      op: "put",
      key,
      value: toBytes(value)
    }, options, PUT_FIELDS);
    return required(committed, committed.versions.get(key));
  }
  /** Deletes `key`, which need not have a value. */ async delete(key, options = {}) {
    await this.#write({
      op: "delete",
      key
    }, options, CONDITIONAL_FIELDS).catch(ignoreLostResult);
  }
  /** Adds to the integer under `key`, and returns the sum. A key without a value counts as 0. */ async add(key, amount = 1, options = {}) {
    const committed = await this.#write({
      op: "add",
      key,
      number: amount
    }, options, PUT_FIELDS);
    return required(committed, committed.results.get(key)).integer;
  }
  /** Sets `key` to `least` unless it has a greater integer, and returns the greater one. */ async max(key, least, options = {}) {
    const committed = await this.#write({
      op: "max",
      key,
      number: least
    }, options, PUT_FIELDS);
    return required(committed, committed.results.get(key)).integer;
  }
  /** Appends to the value of `key`, and returns its entry. After a retry that is `null` if it was not retained. */ async append(key, suffix, options = {}) {
    const write = this.#write({
      op: "append",
      key,
      value: toBytes(suffix)
    }, options, PUT_FIELDS);
    return (await write.catch(ignoreLostResult))?.results.get(key) ?? null;
  }
  /** Lets `key` expire in `ttl` seconds, and keeps its value and version. Returns `false` if it has no value. */ async setTtl(key, ttl, options = {}) {
    return await this.#changeExpiry({
      op: "ttl",
      key,
      ttl: toTtl(ttl)
    }, options);
  }
  /** Like `setTtl`, but removes the expiry. */ async persist(key, options = {}) {
    return await this.#changeExpiry({
      op: "persist",
      key
    }, options);
  }
  /**
   * Deletes the keys of a range, and returns their number. Up to 10,000 keys go at one moment. A larger range goes
   * page by page: an error then concerns only its page, and another call deletes the rest.
   */
  async deleteRange(selection, { all, signal } = {}) {
    const range = toDeletedRange(selection, all);
    const deletePart = async (part)=>{
      const committed = await this.commit({
        writes: [
          {
            op: "delete",
            ...range,
            ...part
          }
        ]
      }, {
        signal
      });
      return required(committed, committed.deleted.at(0));
    };
    const whole = await deletePart({}).catch(onCode("transaction_too_large", undefined));
    if (whole !== undefined) return whole;
    let deleted = 0;
    let lost;
    let after;
    do {
      const last = (await this.keyPage(range, {
        after,
        limit: DELETED_PAGE_KEYS,
        signal
      })).next ?? undefined;
      deleted += await deletePart({
        after,
        last
      }).catch((error)=>{
        ignoreLostResult(error);
        lost = error;
        return 0;
      });
      after = last;
    }while (after !== undefined)
    if (lost) throw lost;
    return deleted;
  }
  /**
   * Runs `work`, commits its transaction, and returns its result. If anything that it read has changed, `work` runs
   * again, so it must have no other effects. If it throws, nothing is written.
   */
  transaction(work, options = {}) {
    const { timeoutMs = this.#context.sender.settings.timeoutMs } = options;
    return Transaction.run(this, work, {
      ...options,
      timeoutMs
    });
  }
  /** Begins a transaction that the caller commits, and that is not run again. */ begin(options = {}) {
    return new Transaction(this, options);
  }
  /** Commits checks, reads and writes in one request. A failed check throws a `ConflictError`. */ async commit(operations, options = {}) {
    checkFields(options, [
      "id",
      "signal"
    ]);
    return await this.#committer.commit(operations, options);
  }
  /** Returns the outcome of the write `id`, or `null` if the server does not know it. It may then still arrive. */ async outcome(id, { signal } = {}) {
    return await this.#askFor(id, {
      ...outcomeCall(id),
      signal
    }).catch(onCode("transaction_not_found", null));
  }
  /**
   * Aborts the write `id`, unless it has committed. After `not_committed` it never will. Call it within ten minutes
   * of the write: later the server has forgotten a commit.
   */
  async abort(id, { signal } = {}) {
    return await this.#askFor(id, {
      ...abortCall(id),
      signal
    });
  }
  /** Watches the keys that start with `prefix`. It returns once the watch has begun. */ async watch(prefix = "", options = {}) {
    return await Watch.open(this.#context, {
      prefix: checkPrefix(prefix)
    }, options);
  }
  /** Like `watch`, for one key. */ async watchKey(key, options = {}) {
    return await Watch.open(this.#context, {
      key: checkKey(key)
    }, options);
  }
  /** Returns a ticket, with which the `EventSource` of a page watches `prefix` for `ttl` seconds without the token. */ async watchTicket(prefix, { ttl = 600, signal } = {}) {
    const path = `/watch/tickets${toQuery({
      prefix: checkPrefix(prefix),
      ttl: toTtl(ttl)
    })}`;
    const read = readJson;
    return (await this.#context.sender.send({
      method: "POST",
      path,
      signal,
      read
    })).ticket;
  }
  /** Opens a snapshot of the keys that start with `prefix`. That briefly pauses their writers. */ snapshot(prefix = "", options = {}) {
    return openSnapshot(this.#context, prefix, options);
  }
  /** Returns the snapshot that has this id, for example in another process. It sends nothing. */ snapshotById(id) {
    return new Snapshot(this.#context, id);
  }
  /** Opens a session, and renews it in the background until it is closed. */ session(options = {}) {
    return openSession(this.#context, options);
  }
  /** Returns the session that has this id, for example in another process. It sends nothing, and does not renew it. */ sessionById(id) {
    return new Session(this.#context, id);
  }
  /**
   * Acquires the lock `key`, and waits for as long as others hold it. Waiters succeed in no particular order, and a
   * lock is not reentrant. After an unknown outcome the key may stay locked until it expires or its session ends.
   */
  lock(key, options = {}) {
    return Lock.acquire(this.#context, key, options);
  }
  /** Like `lock`, but returns `null` if the lock is held. */ tryLock(key, options = {}) {
    return Lock.tryAcquire(this.#context, key, options);
  }
  /** Runs `work` under the lock `key`, and returns its result. A lock whose release fails expires by itself. */ async withLock(key, work, options = {}) {
    checkFields(options, [
      "ttl",
      "value",
      "signal"
    ]);
    const lock = await this.lock(key, options);
    try {
      return await work(lock);
    } finally{
      // An error of the release would hide what became of `work`.
      await lock.release().catch(()=>{});
    }
  }
  /** Returns the election that has the key `key`. It sends nothing. */ election(key) {
    return new Election(this.#context, key);
  }
  /** Returns the server's limits, as `GET /limits` has them. */ limits({ signal } = {}) {
    return this.#context.sender.send({
      method: "GET",
      path: "/limits",
      signal,
      read: readJson
    });
  }
  /**
   * Ends the client's watches, locks and renewed sessions, waits for its calls, and sends its last acknowledgements.
   * It never throws: what it cannot end expires. A process also exits without it.
   */
  close() {
    return this.#closed ??= this.#close();
  }
  [_computedKey]() {
    return this.close();
  }
  async #close() {
    const { sender, cleanups } = this.#context;
    this.#closing.abort(closedError());
    await Promise.allSettled([
      ...cleanups
    ].map((cleanup)=>cleanup()));
    await sender.drain();
    await this.#committer.close();
    sender.transport.close();
  }
  async #write(write, options, fields) {
    checkFields(options, fields);
    const { ifVersion, id, signal, ...lifetime } = options;
    if ("ifVersion" in options && ifVersion === undefined) {
      throw new InvalidArgumentError("ifVersion is undefined. Pass null for a key without a value, or leave it out.");
    }
    const checks = ifVersion === undefined ? [] : [
      {
        key: write.key,
        version: ifVersion
      }
    ];
    return await this.commit({
      checks,
      writes: [
        {
          ...write,
          ...lifetime,
          key: checkKey(write.key)
        }
      ]
    }, {
      id,
      signal
    });
  }
  #changeExpiry(write, options) {
    return this.#write(write, options, CONDITIONAL_FIELDS).catch(ignoreLostResult).then(()=>true, onCode("key_not_found", false));
  }
  async #askFor(id, call) {
    try {
      return await this.#context.sender.send(call);
    } catch (cause) {
      if (!(cause instanceof UnavailableError)) throw cause;
      throw new UnknownOutcomeError(`No node has told the outcome of the write ${id}: ask again.`, id, {
        cause
      });
    }
  }
}
function required({ id }, result) {
  if (result === undefined) throw new ResultLostError(id);
  return result;
}
