"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
var _computedKey;
const { checkFields, checkKey, keyPath, signalOf, toBytes, toTtl } = require("./arguments.js");
const { fencingToken } = require("./entry.js");
const { ConflictError, InvalidArgumentError, LeaseEndedError, onCode, ResultLostError, TranDBError, UnknownOutcomeError } = require("./errors.js");
const { Guard } = require("./guard.js");
const { Lease } = require("./lease.js");
const { cleanUp } = require("./lock_cleanup.js");
const { beginPause } = require("./lock_pauses.js");
const { pauseInOutage, waitForLock } = require("./lock_queue.js");
const { mayRepeat } = require("./outcome_ages.js");
const { readNothing } = require("./response.js");
const { leaseOf } = require("./session.js");
const { onAwaited } = require("./tasks.js");
const { moment, now, onAbort } = require("./time.js");
const { checkHasFinished, checkHasRun } = require("./unfinished_work.js");
_computedKey = Symbol.asyncDispose;
/**
 * A lock: a key that its holder has created. The client renews it until `release`.
 *
 * A process can pause for longer than any time to live, and then work on beside the next holder. So the resource
 * has to refuse the old holder. TranDB refuses the client's writes in the lock's scope with a `LeaseEndedError`. Send
 * `fencingToken` to other systems. In a browser, the scope is the whole client.
 *
 * A new value of the key has a new version, so it ends the lock, even if the holder writes it.
 */
class Lock {
  key;
  /** The version of the key. */ version;
  #context;
  #ttl;
  #session;
  /** Under a session it has no time of its own, and ends with that session. */ #lease;
  #guard;
  /** Whether a task can still enter the scope. */ #isGuarding = false;
  #onRelease = ()=>{};
  #acquiredAt = now();
  #isReleased = false;
  /** The repeats of a release that has failed. */ #cleaning;
  /** Whether the holder itself has ended the lease, by `release`. */ #isGivenUp = false;
  constructor(context, key, version, ttl, session){
    this.key = key;
    this.version = version;
    this.#context = context;
    this.#ttl = ttl;
    this.#session = session;
    this.#lease = new Lease(`The lock ${JSON.stringify(key)}`, ttl);
    const onLoss = ()=>this.#lease.end("has expired, or was deleted or replaced");
    this.#guard = new Guard({
      owner: context.sender,
      key,
      version,
      session,
      onLoss
    });
  }
  /** Use `client.tryLock`. */ static async tryAcquire(context, key, options, isWaiter = false) {
    const client = context.internal;
    const { session, value = "", signal } = checkOptions(key, options);
    if (session && leaseOf(session).dueInMs <= 0) await session.renew({
      signal
    });
    session?.signal.throwIfAborted();
    // Unlike a failed write, a read leaves no outcome at the server.
    if (await client.get(key, {
      signal
    })) return null;
    const ttl = session?.ttl ?? toTtl(options.ttl ?? 30);
    const sentAt = moment();
    const lifetime = session ? {
      session
    } : {
      ttl
    };
    const put = (id)=>client.put(key, value, {
        ifVersion: null,
        id,
        signal,
        ...lifetime
      });
    let version;
    try {
      version = await (isWaiter ? putThroughOutage(put, sentAt, signal) : put());
    } catch (error) {
      // A conflict with a reason concerns the session. A repeated response lacks that reason.
      if (error instanceof ConflictError && error.reason === undefined) return null;
      if (session && (error instanceof UnknownOutcomeError || error instanceof ResultLostError)) {
        const { id } = error;
        void cleanUp(context, session, async ()=>{
          if (!mayRepeat(sentAt) || await client.abort(id) === "not_committed") return;
          // Only the repeat of the put tells its version.
          const version = await client.put(key, value, {
            ifVersion: null,
            id,
            session
          });
          await new Lock(context, key, version, ttl, session).release().catch(()=>{});
        });
      }
      throw error;
    }
    const lock = new Lock(context, key, version, ttl, session);
    lock.#isGuarding = options.guard ?? true;
    if (!session) await lock.#lease.begin(sentAt, ()=>lock.renew());
    context.closing.throwIfAborted();
    lock.#keepAlive();
    session?.signal.throwIfAborted();
    return lock.signal.aborted ? null : lock;
  }
  /** Use `client.lock`. */ static async acquire(context, key, options) {
    const { session } = checkOptions(key, options);
    const stopRenewals = session && leaseOf(session).keepAlive((signal)=>session.renew({
        signal
      }));
    const tryOnce = (signal)=>Lock.tryAcquire(context, key, {
        ...options,
        signal
      }, true);
    return await waitForLock(context, key, [
      options.signal,
      session?.signal
    ], tryOnce).finally(stopRenewals);
  }
  /** Acquires a lock, whose scope begins in each task that awaits the result. */ static guardAwaiter(acquire) {
    const acquisition = Guard.outside(async ()=>await acquire());
    const [result, stop] = onAwaited(acquisition, (lock)=>lock && lock.#isGuarding && lock.#guard.enter(false));
    acquisition.then((lock)=>lock && lock.#isGuarding ? lock.#onRelease = stop : stop(), stop);
    return result;
  }
  /** Use `client.withLock`. */ static async hold(acquire, work) {
    const lock = await Guard.outside(acquire);
    let result;
    try {
      if (lock.#isGuarding) lock.#guard.enter(true);
      result = await work(lock);
      // A promise in an object is the usual way to let work outlast a lock.
      if (Array.isArray(result)) await checkHasFinished(result);
      else checkHasRun(result);
    } catch (error) {
      // An error of the release would hide what became of `work`.
      await lock.release().catch(()=>{});
      throw error;
    } finally{
      lock.#guard.leave(true);
    }
    await lock.#endBlock().catch((error)=>{
      if (error instanceof LeaseEndedError) throw error;
    });
    return result;
  }
  /** A number of up to 128 bits that is greater than that of every earlier holder. */ get fencingToken() {
    return fencingToken(this.version);
  }
  /** Aborts with a `LeaseEndedError` once the lock is released or lost, or may have expired. */ get signal() {
    if (this.#session?.signal.aborted) this.#lease.end("has ended with its session");
    return this.#lease.signal;
  }
  /** Renews the lock or its session now. Returns `false` if the lock is lost, or its `signal` has aborted. */ async renew(options) {
    const signal = signalOf(options);
    if (this.signal.aborted) return false;
    if (!this.#session) await this.#renewKey(signal);
    else if (await this.#session.renew({
      signal
    })) await this.#checkKey(signal);
    return !this.signal.aborted;
  }
  /**
   * Frees the lock. Returns `false` if it was not held any more. A later holder keeps its lock. After an error the
   * key expires by its `ttl`. Under a session the client repeats the release in the background.
   *
   * It first waits for the guarded writes that are under way. After a loss, only the calling function leaves the lock's
   * scope. The tasks that it has started stay guarded, and so does the function of `withLock`.
   */
  async release(options) {
    const signal = signalOf(options);
    this.#isGivenUp ||= !this.signal.aborted;
    this.#isGuarding = false;
    this.#onRelease();
    this.#guard.leave(false);
    return await this.#delete("was released", signal);
  }
  /** Releases the lock. It throws a `LeaseEndedError` if the lock was lost before, or may have been. */ [_computedKey]() {
    return this.#endBlock();
  }
  async #endBlock() {
    if (this.#isGivenUp) {
      await this.release();
    } else if (this.signal.aborted) {
      await this.release().catch(()=>{});
      throw this.signal.reason;
    } else if (!await this.release()) {
      throw new LeaseEndedError(`The lock ${JSON.stringify(this.key)} was deleted or replaced while it was in use.`);
    }
  }
  /** `how` completes the sentence of the signal's reason. */ async #delete(how, signal) {
    if (this.#isReleased) return false;
    this.#lease.end(how);
    const heldMs = now() - this.#acquiredAt;
    // A waiter of this client may see the release before its response arrives.
    beginPause(this.#context, this.key, heldMs);
    const remove = ()=>this.#context.internal.delete(this.key, {
        ifVersion: this.version,
        signal
      }).then(()=>true, onCode("conflict", false));
    const wasHeld = await this.#guard.release(this.#isGivenUp, remove).catch((error)=>{
      if (this.#session) this.#cleaning ??= cleanUp(this.#context, this.#session, ()=>this.#delete(how));
      throw error;
    });
    beginPause(this.#context, this.key, heldMs);
    this.#isReleased = true;
    return wasHeld;
  }
  #keepAlive() {
    const lease = this.#lease;
    const { cleanups } = this.#context;
    const cleanup = ()=>this.#delete("was released, since its client was closed");
    cleanups.add(cleanup);
    const detach = onAbort(this.#session?.signal, ()=>lease.end("has ended with its session"));
    onAbort(lease.signal, ()=>{
      cleanups.delete(cleanup);
      detach();
    });
    if (this.#session) lease.keepAlive((signal)=>this.#checkKey(signal), ()=>lease.intervalMs);
    else lease.keepAlive((signal)=>this.#renewKey(signal));
  }
  /** It needs no id: a late copy only extends this very version. */ async #renewKey(signal) {
    const { sender } = this.#context;
    const headers = {
      ttl: String(this.#ttl),
      "if-match": `"${this.version}"`
    };
    const path = `${keyPath(this.key)}/ttl`;
    const call = {
      method: "POST",
      path,
      key: this.key,
      headers,
      signal,
      read: readNothing
    };
    const sentAt = moment();
    const isHeld = await sender.send({
      ...call,
      ...this.#lease.renewalOptions(sender.settings)
    }).then(()=>true, onCode("precondition_failed", false)).catch(onCode("key_not_found", false));
    if (isHeld) this.#lease.extend(sentAt);
    else this.#lease.end("has expired, or was deleted or replaced");
  }
  /** Another client may delete the key while its session lives. */ async #checkKey(signal) {
    const isHeld = (await this.#context.internal.get(this.key, {
      signal
    }))?.version === this.version;
    if (!isHeld) this.#lease.end("was deleted or replaced");
  }
}
/** Repeats a put without a result under its id. Otherwise a waiter might wait for the key that it has created. */ async function putThroughOutage(put, sentAt, signal) {
  let doubt;
  for(let failures = 0;; failures++){
    try {
      return await put(doubt?.id);
    } catch (error) {
      if (error instanceof UnknownOutcomeError || error instanceof ResultLostError) doubt = error;
      else if (!doubt || error instanceof ConflictError) throw error;
      else if (!(error instanceof TranDBError && error.retryable)) throw doubt;
    }
    if (doubt.code === "wrong_database") throw doubt;
    await pauseInOutage(failures, signal);
    if (signal.aborted || !mayRepeat(sentAt)) throw doubt;
  }
}
function checkOptions(key, options) {
  checkKey(key);
  checkFields(options, [
    "ttl",
    "session",
    "value",
    "guard",
    "signal"
  ]);
  toBytes(options.value ?? "");
  toTtl(options.ttl ?? 30);
  if (options.session !== undefined && (options.ttl !== undefined || !leaseOf(options.session))) {
    throw new InvalidArgumentError("A lock takes either a ttl or a Session.");
  }
  return options;
}
exports.Lock = Lock;
