// Generated from ../src by `just _javascript-client`. Do not edit.
var _computedKey;
import { checkFields, checkKey, keyPath, toBytes, toTtl } from "./arguments.js";
import { fencingToken } from "./entry.js";
import { ConflictError, InvalidArgumentError, onCode } from "./errors.js";
import { KeyWaiter } from "./key_waiter.js";
import { Lease } from "./lease.js";
import { readBody } from "./response.js";
import { leaseOf } from "./session.js";
import { childController, now, onAbort } from "./time.js";
_computedKey = Symbol.asyncDispose;
/**
 * A lock: a key that its holder has created. The client renews it until `release`.
 *
 * A process can pause for longer than any time to live, and then work on beside the next holder. So the resource
 * has to refuse the old holder: call `tx.requireLock` in transactions, and send `fencingToken` to other systems.
 */
export class Lock {
  key;
  /** The version of the key. */ version;
  #context;
  #ttl;
  #session;
  /** Under a session it has no time of its own, and ends with that session. */ #lease;
  #isReleased = false;
  constructor(context, key, version, ttl, session){
    this.key = key;
    this.version = version;
    this.#context = context;
    this.#ttl = ttl;
    this.#session = session;
    this.#lease = new Lease(`The lock ${JSON.stringify(key)}`, ttl);
  }
  /** Use `client.tryLock`. */ static async tryAcquire(context, key, options) {
    const { client } = context;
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
    const sentAt = now();
    let version;
    try {
      version = await client.put(key, value, {
        ifVersion: null,
        signal,
        ...session ? {
          session
        } : {
          ttl
        }
      });
    } catch (error) {
      // A conflict with a reason concerns the session. A repeated response lacks that reason.
      if (error instanceof ConflictError && error.reason === undefined) return null;
      throw error;
    }
    const lock = new Lock(context, key, version, ttl, session);
    if (!session) await lock.#lease.begin(sentAt, ()=>lock.renew());
    context.closing.throwIfAborted();
    lock.#keepAlive();
    session?.signal.throwIfAborted();
    return lock.signal.aborted ? null : lock;
  }
  /** Use `client.lock`. */ static async acquire(context, key, options) {
    const { session } = checkOptions(key, options);
    const waiting = childController(options.signal, session?.signal, context.closing);
    const { signal } = waiting;
    const waiter = new KeyWaiter(context.client, key, (change)=>change.op !== "put", signal);
    try {
      for(;;){
        const lock = await Lock.tryAcquire(context, key, {
          ...options,
          signal
        });
        if (lock) return lock;
        // The next try renews a session that nothing else renews.
        await waiter.wait(session && leaseOf(session).dueInMs);
      }
    } finally{
      waiting.abort();
    }
  }
  /** A number of up to 128 bits that is greater than that of every earlier holder. */ get fencingToken() {
    return fencingToken(this.version);
  }
  /** Aborts with a `LeaseEndedError` once the lock is released or lost, or may have expired. */ get signal() {
    if (this.#session?.signal.aborted) this.#lease.end("has ended with its session");
    return this.#lease.signal;
  }
  /** Renews the lock or its session now. Returns `false` if the lock is lost. */ async renew({ signal } = {}) {
    if (!this.#session) return await this.#renewKey(signal);
    return await this.#session.renew({
      signal
    }) && await this.#checkKey(signal);
  }
  /**
   * Frees the lock. Returns `false` if it was not held any more. A later holder keeps its lock. After an error, call
   * it again, or the key stays until it expires or its session ends.
   */
  async release({ signal } = {}) {
    if (this.#isReleased) return false;
    this.#lease.end("was released");
    const deletion = this.#context.client.delete(this.key, {
      ifVersion: this.version,
      signal
    });
    const wasHeld = await deletion.then(()=>true, onCode("conflict", false));
    this.#isReleased = true;
    return wasHeld;
  }
  async [_computedKey]() {
    await this.release();
  }
  #keepAlive() {
    const lease = this.#lease;
    const { cleanups } = this.#context;
    const cleanup = ()=>this.release();
    cleanups.add(cleanup);
    const detach = onAbort(this.#session?.signal, ()=>lease.end("has ended with its session"));
    onAbort(lease.signal, ()=>{
      cleanups.delete(cleanup);
      detach();
    });
    if (this.#session) void lease.keepAlive((signal)=>this.#checkKey(signal), ()=>lease.intervalMs);
    else void lease.keepAlive((signal)=>this.#renewKey(signal));
  }
  /** It needs no id: a late copy only extends this very version. */ async #renewKey(signal) {
    const { sender } = this.#context;
    const headers = {
      ttl: String(this.#ttl),
      "if-match": `"${this.version}"`
    };
    const call = {
      method: "POST",
      path: `${keyPath(this.key)}/ttl`,
      headers,
      signal,
      read: readBody
    };
    const sentAt = now();
    const isHeld = await sender.send({
      ...call,
      ...this.#lease.renewalOptions(sender.settings)
    }).then(()=>true, onCode("precondition_failed", false)).catch(onCode("key_not_found", false));
    if (isHeld) this.#lease.extend(sentAt);
    else this.#lease.end("has expired, or was deleted or replaced");
    return isHeld;
  }
  /** Another client may delete the key while its session lives. */ async #checkKey(signal) {
    const isHeld = (await this.#context.client.get(this.key, {
      signal
    }))?.version === this.version;
    if (!isHeld) this.#lease.end("was deleted or replaced");
    return isHeld;
  }
}
function checkOptions(key, options) {
  checkKey(key);
  checkFields(options, [
    "ttl",
    "session",
    "value",
    "signal"
  ]);
  toBytes(options.value ?? "");
  toTtl(options.ttl ?? 30);
  if (options.session !== undefined && (options.ttl !== undefined || !leaseOf(options.session))) {
    throw new InvalidArgumentError("A lock takes either a ttl or a Session.");
  }
  return options;
}
