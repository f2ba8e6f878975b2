// Generated from ../src by `just _javascript-client`. Do not edit.
var _computedKey;
import { checkFields, checkHandle, checkPrefix, signalOf, toTtl } from "./arguments.js";
import { TranDBError, UnknownOutcomeError } from "./errors.js";
import { Guard } from "./guard.js";
import { Lease } from "./lease.js";
import { readJson, readNothing } from "./response.js";
import { moment, onAbort } from "./time.js";
const leases = new WeakMap();
/** The sessions that the client is to keep alive, and that their holder has not given up. */ const kept = new WeakSet();
/** Returns the lease of a session, which is no part of its interface. */ export function leaseOf(session) {
  return leases.get(session);
}
_computedKey = Symbol.asyncDispose;
/** A session. When it ends, one transaction deletes all keys that were written under it. */ export class Session {
  /** The id, for `client.sessionById`. */ id;
  /** The seconds after its last renewal at which it ends. */ ttl;
  #context;
  #lease;
  /** Use `client.session`. */ constructor(context, id){
    this.id = checkHandle(id, "session");
    this.ttl = parseInt(id.slice(-8), 16);
    this.#context = context;
    this.#lease = new Lease("The session", this.ttl);
    leases.set(this, this.#lease);
  }
  /** Aborts with a `LeaseEndedError` once the session has ended, or may have. Its renewals then stop. */ get signal() {
    return this.#lease.signal;
  }
  /** Begins the time to live again. Returns `false` if the session has ended. */ async renew(options) {
    const signal = signalOf(options);
    const { sender } = this.#context;
    const limits = this.#lease.renewalOptions(sender.settings);
    const sentAt = moment();
    try {
      const call = {
        method: "POST",
        path: `/sessions/${this.id}/renew`,
        key: `\0session/${this.id}`
      };
      await sender.send({
        ...limits,
        ...call,
        signal,
        mayWrite: true,
        read: readNothing
      });
    } catch (error) {
      if (!(error instanceof TranDBError && error.reason === "session_ended")) throw error;
      this.#lease.end("has ended");
      return false;
    }
    this.#lease.extend(sentAt);
    return true;
  }
  /**
   * Ends the session, and returns once its keys are deleted. Repeating it is harmless. After an error the session
   * may have ended, and does so with its time to live at the latest.
   */
  async close(options) {
    const signal = signalOf(options);
    if (!this.signal.aborted) kept.delete(this);
    Guard.leaveSession(this);
    this.#lease.end("was closed");
    const { sender } = this.#context;
    await sender.admit({
      signal
    }, async ()=>{
      const call = {
        method: "DELETE",
        path: `/sessions/${this.id}`,
        signal,
        mayWrite: true,
        read: readNothing
      };
      const result = await sender.exchange(call);
      if (!result.failure) return;
      if (!result.isOpen && !sender.router.transport.mayResend) signal?.throwIfAborted();
      if (!result.failure.details.isTransient && !result.isOpen) throw result.failure.toError(result.message);
      const message = `${result.message}. The session may not have ended yet: close it again, or let it expire.`;
      throw new UnknownOutcomeError(message, this.id, result.failure.details);
    });
  }
  /** Closes the session. It throws a `LeaseEndedError` if one with `keepAlive` was lost before, or may have been. */ async [_computedKey]() {
    Guard.leaveSession(this);
    // The response to a close does not tell whether the session was alive.
    const wasLost = kept.has(this) && (this.signal.aborted || !await this.renew().catch(()=>true));
    if (!wasLost) return await this.close();
    await this.close().catch(()=>{});
    throw this.signal.reason;
  }
}
export async function openSession(context, options) {
  checkFields(options, [
    "ttl",
    "keepAlive",
    "partition",
    "signal"
  ]);
  const { ttl = 30, keepAlive = true, partition = "", signal } = options;
  const body = JSON.stringify({
    ttl: toTtl(ttl),
    partition: checkPrefix(partition, "A partition") || undefined
  });
  const sentAt = moment();
  // A session whose response was lost has no keys, and expires.
  const read = readJson;
  const call = {
    method: "POST",
    path: "/sessions",
    lacksId: true,
    mayWrite: true,
    body,
    signal,
    read
  };
  const opened = await context.sender.send(call);
  const session = new Session(context, opened.session);
  const lease = leaseOf(session);
  await lease.begin(sentAt, ()=>session.renew({
      signal
    }));
  if (keepAlive) {
    context.closing.throwIfAborted();
    kept.add(session);
    const cleanup = ()=>session.close();
    context.cleanups.add(cleanup);
    onAbort(lease.signal, ()=>context.cleanups.delete(cleanup));
    lease.keepAlive((signal)=>session.renew({
        signal
      }));
  }
  return session;
}
