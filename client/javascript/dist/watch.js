// Generated from ../src by `just _javascript-client`. Do not edit.
var _computedKey, _computedKey1;
import { checkFields } from "./arguments.js";
import { textOf, valueOfRow } from "./entry.js";
import { TranDBError } from "./errors.js";
import { EventStream } from "./event_stream.js";
import { Failure } from "./response.js";
import { toQuery } from "./sender.js";
import { backoffMs, childController, onAbort, sleep } from "./time.js";
/** A change of one key. */ export class Change {
  op;
  key;
  /** The version of a put. */ version;
  /** The size of a put's value in bytes. */ size;
  /** Whether the change is a put of more than 64 KiB. `value` and `text` then throw the code `value_omitted`. */ isValueOmitted;
  /** The value of a put. See `isValueOmitted`. */ value;
  constructor(row){
    this.op = row.op;
    this.key = row.key;
    this.version = row.version ?? undefined;
    this.size = row.size;
    this.value = valueOfRow(row);
    this.isValueOmitted = row.op === "put" && !this.value;
    // Not enumerable, so that logging and spreading do not throw.
    if (this.isValueOmitted) Object.defineProperty(this, "value", {
      enumerable: false,
      get: ()=>throwOmitted(row)
    });
  }
  /** The `value` as UTF-8. Invalid bytes become U+FFFD, with a warning. */ get text() {
    return this.value && textOf(this.key, this.value);
  }
}
function throwOmitted({ key, size }) {
  const message = `The watch omits the value of ${JSON.stringify(key)}, which has ${size} bytes. Read the key with ` + "client.get if change.isValueOmitted is true.";
  throw new TranDBError(message, {
    code: "value_omitted"
  });
}
const RECONNECT_DELAY_MS_MIN = 25;
const RECONNECT_DELAY_MS_MAX = 2000;
_computedKey = Symbol.asyncIterator, _computedKey1 = Symbol.asyncDispose;
/**
 * Each committed change once, in the order of the transactions. Iterate over it with `for await`.
 *
 * It resumes after a broken connection, for as long as an outage lasts. The code `cursor_expired` says that changes
 * were missed. Leaving the loop closes it.
 */
export class Watch {
  #context;
  #target;
  #options;
  #controller;
  #events = this.#follow();
  #stream;
  #cursor;
  constructor(context, target, options){
    this.#context = context;
    this.#target = target;
    this.#options = options;
    this.#cursor = options.after ?? "";
    this.#controller = childController(options.signal, context.closing);
    onAbort(this.#controller.signal, ()=>this.#stream?.close());
  }
  /** Use `client.watch`. */ static async open(context, target, options) {
    const watch = new Watch(context, target, checkFields(options, [
      "after",
      "initial",
      "onOutage",
      "signal"
    ]));
    try {
      await watch.#connect();
      return watch;
    } catch (error) {
      watch.close();
      throw error;
    }
  }
  /** The position after all events so far. It also advances while the keys are quiet, and is empty before `synced`. */ get cursor() {
    return this.#cursor;
  }
  next() {
    return this.#events.next();
  }
  return() {
    this.close();
    return this.#events.return(undefined);
  }
  /** Ends the watch. A loop over it ends without an error. */ close() {
    this.#controller.abort();
  }
  [_computedKey]() {
    return this;
  }
  async [_computedKey1]() {
    await this.return();
  }
  async #connect() {
    const { signal } = this.#controller;
    const initial = this.#cursor === "" && this.#options.initial === true;
    const path = `/watch${toQuery({
      ...this.#target,
      after: this.#cursor || undefined,
      initial
    })}`;
    const read = async (response, peer)=>{
      const stream = new EventStream(response, peer);
      const { event, id = "" } = await stream.next();
      if (event !== "ready" || initial !== (id === "")) throw Failure.invalid("does not begin as a watch does");
      return [
        stream,
        id
      ];
    };
    const call = {
      method: "GET",
      path,
      isStreamed: true,
      signal,
      read,
      targetOf: ()=>this.#target
    };
    [this.#stream, this.#cursor] = await this.#context.sender.send(call);
    if (signal.aborted) this.#stream.close();
  }
  async *#follow() {
    const { signal } = this.#controller;
    try {
      for(let failures = 0; !signal.aborted; failures++){
        try {
          if (!this.#stream) await this.#connect();
        } catch (error) {
          if (!(error instanceof TranDBError && error.retryable) || signal.aborted) throw error;
          this.#options.onOutage?.(error);
        }
        // Each beginning of the present keys pauses their writers, so only a complete one resets the delay.
        if (this.#stream && (yield* this.#read(this.#stream))) failures = 0;
        await sleep(backoffMs(failures, RECONNECT_DELAY_MS_MIN, RECONNECT_DELAY_MS_MAX), signal);
      }
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally{
      this.close();
    }
    if (signal.reason === this.#options.signal?.reason) throw signal.reason;
  }
  /** Yields the events of a connection until it breaks. Returns whether the cursor has advanced, or silence broke it. */ async *#read(stream) {
    const start = this.#cursor;
    if (start === "" && !this.#controller.signal.aborted) yield {
      kind: "reset",
      changes: [],
      cursor: ""
    };
    try {
      while(!this.#controller.signal.aborted){
        const { event, id, data } = await stream.next();
        const rows = event === undefined ? JSON.parse(data).changes : [];
        const changes = rows.map((row)=>new Change(row));
        if (id === undefined && changes.length === 0) continue;
        const kind = this.#cursor !== "" ? "changes" : event === "synced" ? "synced" : "present";
        if (kind === "present" !== (id === undefined)) throw Failure.invalid("has an event with a misplaced id");
        this.#cursor = id ?? "";
        if (kind === "synced" || changes.length > 0) yield {
          kind,
          changes,
          cursor: this.#cursor
        };
      }
    } catch (error) {
      const failure = error instanceof Failure ? error : Failure.invalid("has an invalid event", error);
      if (!failure.details.isTransient) throw failure.toError();
      if (!this.#controller.signal.aborted) this.#context.sender.router.recordFailure(stream.peer, failure);
    } finally{
      stream.close();
      this.#stream = undefined;
    }
    return this.#cursor !== start || stream.wasSilent;
  }
}
