"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
var _computedKey;
const { checkFields, checkKey, checkNoMore, checkPrefix, signalOf, toTtl } = require("./arguments.js");
const { Committer } = require("./committer.js");
const { reportDraftsOf } = require("./dropped_transactions.js");
const { Election } = require("./election.js");
const { readEnvironment } = require("./environment.js");
const { Guard } = require("./guard.js");
const { HedgeBudget } = require("./hedge_budget.js");
const { holdSnapshot } = require("./held_snapshot.js");
const { InvalidArgumentError } = require("./errors.js");
const { checkPeriod, namedPrefix } = require("./job_layout.js");
const { JobQueue } = require("./job_queue.js");
const { Lock } = require("./lock.js");
const { checkZeroBounds } = require("./operations.js");
const { runPeriods } = require("./periodic.js");
const { RateLimit } = require("./rate_limit.js");
const { readJson } = require("./response.js");
const { Router } = require("./router.js");
const { closedError, Sender, toQuery } = require("./sender.js");
const { openSession, Session } = require("./session.js");
const { toSettings } = require("./settings.js");
const { openSnapshot, Snapshot } = require("./snapshot.js");
const { StaleReader } = require("./stale.js");
const { Transaction } = require("./transaction.js");
const { checkOutsideFunction, runFunction } = require("./transaction_functions.js");
const { createTransport } = require("./transport_choice.js");
const { Watch } = require("./watch.js");
const { Worker } = require("./worker.js");
const { Writer } = require("./writer.js");
_computedKey = Symbol.asyncDispose;
/**
 * A client of one database, over one or several endpoints. A process needs only one.
 *
 * Every write carries an id, so it is retried at any node and happens once. If a write throws, it has not happened,
 * unless the error is an `UnknownOutcomeError` or a `ResultLostError`.
 */
class Client extends Writer {
  #context;
  #committer;
  /** The client of the transactions. Its writes carry guards, and it may be used in a transaction's function. */ #guarded;
  /** Stale reads must not queue behind calls that wait for a majority, or leave a node that lacks a majority. */ #staleSender;
  #closing = new AbortController();
  #closed;
  /**
   * Creates a client, which connects with its first call.
   *
   * @param endpoints Each is `host:port` or a URL, and a string may have several between commas. A call goes to the
   * endpoint that leads its key's shard, or else to the first endpoint, until that one fails or is silent. Without
   * this argument the client reads `TRANDB_ENDPOINT`, and the variables of the database, token and certificates.
   */
  constructor(endpoints, options = {}){
    if (endpoints === undefined) [endpoints, options] = readEnvironment(options);
    const settings = toSettings(endpoints, options);
    const [transport, hedges] = [
      createTransport(settings.endpoints, options),
      new HedgeBudget()
    ];
    const sender = new Sender(new Router(settings, transport, hedges));
    const committer = new Committer(sender);
    const reads = {
      send: (call)=>(checkOutsideFunction(sender, "reads"), sender.send(call)),
      hold: (id)=>holdSnapshot(this.#context, id)
    };
    super(reads, committer, (operations)=>{
      checkOutsideFunction(sender, operations.writes?.length ? "writes" : "reads");
      checkZeroBounds(operations);
      return Guard.of(sender);
    });
    const internal = new Writer(sender, committer);
    this.#guarded = new Writer(sender, committer, ()=>Guard.of(sender));
    this.#context = {
      client: this,
      internal,
      sender,
      closing: this.#closing.signal,
      cleanups: new Set(),
      pauseEnds: new Map(),
      transaction: (work)=>this.#run(internal, work, {}),
      workers: new Set()
    };
    this.#committer = committer;
    this.#staleSender = new Sender(new Router(settings, transport, hedges));
  }
  /**
   * Runs `work`, commits its transaction, and returns its result. If anything that it read has changed, `work` runs
   * again, so it must have no other effects. If it throws, nothing is written.
   *
   * `work` reads and writes through `tx`. A read or a write through this client fails the transaction with an
   * `InvalidArgumentError`. Browsers detect that only before the first `await` of `work`.
   */
  async transaction(work, options = {}, ...rest) {
    checkNoMore(rest);
    checkOutsideFunction(this.#context.sender, "begins a transaction");
    return await this.#run(this.#guarded, work, options);
  }
  /** Begins a transaction that the caller commits or rolls back, and that is not run again. */ begin(options = {}, ...rest) {
    checkOutsideFunction(this.#context.sender, "begins a transaction");
    return new Transaction(this.#guarded, signalOf(options, rest));
  }
  /** Watches the keys that start with `prefix`. It returns once the watch has begun. */ async watch(prefix = "", options = {}, ...rest) {
    checkNoMore(rest);
    return await Watch.open(this.#context, {
      prefix: checkPrefix(prefix)
    }, options);
  }
  /** Like `watch`, for one key. */ async watchKey(key, options = {}, ...rest) {
    checkNoMore(rest);
    return await Watch.open(this.#context, {
      key: checkKey(key)
    }, options);
  }
  /** Returns a ticket, with which the `EventSource` of a page watches `prefix` for `ttl` seconds without the token. */ async watchTicket(prefix, options = {}, ...rest) {
    const { ttl = 600, signal } = checkFields(options, [
      "ttl",
      "signal"
    ], rest);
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
  /** Opens a snapshot of the keys that start with `prefix`. That briefly pauses their writers. */ async snapshot(prefix = "", options = {}, ...rest) {
    checkNoMore(rest);
    return await openSnapshot(this.#context, prefix, options);
  }
  /** Returns the snapshot that has this id, for example in another process. It sends nothing. */ snapshotById(id, ...rest) {
    checkNoMore(rest);
    return new Snapshot(this.#context, id);
  }
  /** Returns a read-only view whose reads need no majority, and may miss recent writes. It sends nothing. */ stale(options = {}, ...rest) {
    checkNoMore(rest);
    return new StaleReader(this.#staleSender, options);
  }
  /** Opens a session, and renews it in the background until it is closed. */ async session(options = {}, ...rest) {
    checkNoMore(rest);
    return await openSession(this.#context, options);
  }
  /** Returns the session that has this id, for example in another process. It sends nothing, and does not renew it. */ sessionById(id, ...rest) {
    checkNoMore(rest);
    return new Session(this.#context, id);
  }
  /**
   * Acquires the lock `key`, and waits for as long as others hold it. Once it has found the lock held, it outlasts
   * outages. A lock is not reentrant. After an unknown outcome the key expires, or is removed in the background.
   *
   * The lock guards the writes of the function that awaits this call, and of all that this function then calls or
   * starts, until `release`. A caller to which the function returns the lock is not guarded.
   */
  lock(key, options = {}, ...rest) {
    return Lock.guardAwaiter(()=>(checkNoMore(rest), Lock.acquire(this.#context, key, options)));
  }
  /** Like `lock`, but returns `null` if the lock is held. */ tryLock(key, options = {}, ...rest) {
    return Lock.guardAwaiter(()=>(checkNoMore(rest), Lock.tryAcquire(this.#context, key, options)));
  }
  /**
   * Runs `work` under the lock `key`, and returns its result. The lock guards the writes of `work`. If the lock was
   * lost meanwhile, or may have been, the call throws a `LeaseEndedError` once `work` has ended. A lock whose release
   * fails expires by itself.
   */
  async withLock(key, work, options = {}, ...rest) {
    checkFields(options, [
      "ttl",
      "value",
      "guard",
      "signal"
    ], rest);
    return await Lock.hold(()=>Lock.acquire(this.#context, key, options), work);
  }
  /** Returns the election that has the key `key`. It sends nothing. */ election(key, ...rest) {
    checkNoMore(rest);
    return new Election(this.#context, key);
  }
  /** Returns the queue `name`. It sends nothing. */ queue(name, ...rest) {
    checkNoMore(rest);
    return new JobQueue(this.#context, name);
  }
  /** Returns the rate limit `name`. It sends nothing. */ rateLimit(name, options, ...rest) {
    checkNoMore(rest);
    return new RateLimit(this, name, options);
  }
  /**
   * Starts to call `work` in the background: at once, and then once in each period, in one of all processes. Periods
   * are whole seconds, and count from 1970. The writes of `tx` commit once for a period. A run that fails is repeated
   * after a growing pause. Missed periods are not made up.
   */
  every(name, period, work, ...rest) {
    checkNoMore(rest);
    if (typeof work !== "function") throw new InvalidArgumentError("A periodic job must be a function.");
    const [prefix, seconds] = [
      namedPrefix("every", name),
      checkPeriod(period)
    ];
    return new Worker(this.#context, (...controls)=>runPeriods(this.#context, prefix, seconds, work, ...controls));
  }
  /** Returns the server's limits, as `GET /limits` has them. */ async limits(options, ...rest) {
    const read = readJson;
    return await this.#context.sender.send({
      method: "GET",
      path: "/limits",
      signal: signalOf(options, rest),
      read
    });
  }
  /**
   * Stops the client's workers, ends its watches, locks and renewed sessions, waits for its calls, and sends its last
   * acknowledgements. It never throws: what it cannot end expires. A process also exits without it.
   */
  close() {
    return this.#closed ??= this.#close();
  }
  [_computedKey]() {
    return this.close();
  }
  #run(client, work, options) {
    const { sender } = this.#context;
    return Transaction.run(client, (tx)=>runFunction(sender, ()=>work(tx)), options, sender.settings.timeoutMs);
  }
  async #close() {
    const { sender, cleanups, workers } = this.#context;
    if (workers.size > 0) await Promise.allSettled([
      ...workers
    ].map((worker)=>worker.stop()));
    this.#closing.abort(closedError());
    await Promise.allSettled([
      ...cleanups
    ].map(Guard.outside));
    await Promise.all([
      sender.drain(),
      this.#staleSender.drain()
    ]);
    await this.#committer.close();
    sender.router.transport.close();
    reportDraftsOf(this.#guarded);
  }
}
exports.Client = Client;
