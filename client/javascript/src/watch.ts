import { type CallOptions, checkFields } from "./arguments.ts";
import type { Context } from "./context.ts";
import { type Row, textOf, valueOfRow } from "./entry.ts";
import { TranDBError } from "./errors.ts";
import { EventStream } from "./event_stream.ts";
import { Failure } from "./response.ts";
import { toQuery } from "./sender.ts";
import { backoffMs, childController, onAbort, sleep } from "./time.ts";
import type { HttpResponse, Peer } from "./transport.ts";

/** The options of a watch. Its `signal` also ends the iteration, which then throws the signal's reason. */
export interface WatchOptions extends CallOptions {
  /** Resumes after the cursor of an earlier watch or a snapshot, at any node. */
  readonly after?: string;
  /** Begins with the present keys, unless `after` has a cursor. */
  readonly initial?: boolean;
  /** Gets each failure to resume. The watch then tries again, unless the function throws. */
  readonly onOutage?: (error: TranDBError) => void;
}

/** The changes of one transaction, or a step in the beginning of an `initial` watch. */
export interface WatchEvent {
  /**
   * An `initial` watch begins with `reset`, any number of `present`, and `synced`. If its connection breaks before
   * `synced`, `reset` comes again: discard the keys that have arrived. All other events are `changes`.
   */
  readonly kind: "reset" | "present" | "synced" | "changes";
  /** The changes in the order of their keys. Present keys are puts. */
  readonly changes: Change[];
  /** The position after this event. It is empty before `synced`. */
  readonly cursor: string;
}

type ChangeRow = Row & { readonly op: Change["op"]; readonly size?: number };

/** A change of one key. */
export class Change {
  readonly op: "put" | "delete" | "expire";
  readonly key: string;
  /** The version of a put. */
  readonly version: string | undefined;
  /** The size of a put's value in bytes. */
  readonly size: number | undefined;
  /** Whether the change is a put of more than 64 KiB. `value` and `text` then throw the code `value_omitted`. */
  readonly isValueOmitted: boolean;
  /** The value of a put. See `isValueOmitted`. */
  readonly value: Uint8Array | undefined;

  constructor(row: ChangeRow) {
    this.op = row.op;
    this.key = row.key;
    this.version = row.version ?? undefined;
    this.size = row.size;
    this.value = valueOfRow(row);
    this.isValueOmitted = row.op === "put" && !this.value;
    // Not enumerable, so that logging and spreading do not throw.
    if (this.isValueOmitted) Object.defineProperty(this, "value", { enumerable: false, get: () => throwOmitted(row) });
  }

  /** The `value` as UTF-8. Invalid bytes become U+FFFD, with a warning. */
  get text(): string | undefined {
    return this.value && textOf(this.key, this.value);
  }
}

function throwOmitted({ key, size }: ChangeRow): never {
  const message = `The watch omits the value of ${JSON.stringify(key)}, which has ${size} bytes. Read the key with ` +
    "client.get if change.isValueOmitted is true.";
  throw new TranDBError(message, { code: "value_omitted" });
}

/** The keys of a watch. */
export type WatchTarget = { readonly prefix: string } | { readonly key: string };

const RECONNECT_DELAY_MS_MIN = 25;
const RECONNECT_DELAY_MS_MAX = 2000;

/**
 * Each committed change once, in the order of the transactions. Iterate over it with `for await`.
 *
 * It resumes after a broken connection, for as long as an outage lasts. The code `cursor_expired` says that changes
 * were missed. Leaving the loop closes it.
 */
export class Watch implements AsyncIterableIterator<WatchEvent> {
  readonly #context: Context;
  readonly #target: WatchTarget;
  readonly #options: WatchOptions;
  readonly #controller: AbortController;
  readonly #events = this.#follow();
  #stream: EventStream | undefined;
  #cursor: string;

  private constructor(context: Context, target: WatchTarget, options: WatchOptions) {
    this.#context = context;
    this.#target = target;
    this.#options = options;
    this.#cursor = options.after ?? "";
    this.#controller = childController(options.signal, context.closing);
    onAbort(this.#controller.signal, () => this.#stream?.close());
  }

  /** Use `client.watch`. */
  static async open(context: Context, target: WatchTarget, options: WatchOptions): Promise<Watch> {
    const watch = new Watch(context, target, checkFields(options, ["after", "initial", "onOutage", "signal"]));
    try {
      await watch.#connect();
      return watch;
    } catch (error) {
      watch.close();
      throw error;
    }
  }

  /** The position after all events so far. It also advances while the keys are quiet, and is empty before `synced`. */
  get cursor(): string {
    return this.#cursor;
  }

  next(): Promise<IteratorResult<WatchEvent, undefined>> {
    return this.#events.next();
  }

  return(): Promise<IteratorResult<WatchEvent, undefined>> {
    this.close();
    return this.#events.return(undefined);
  }

  /** Ends the watch. A loop over it ends without an error. */
  close(): void {
    this.#controller.abort();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }

  async #connect(): Promise<void> {
    const { signal } = this.#controller;
    const initial = this.#cursor === "" && this.#options.initial === true;
    const path = `/watch${toQuery({ ...this.#target, after: this.#cursor || undefined, initial })}`;
    const read = async (response: HttpResponse, peer: Peer) => {
      const stream = new EventStream(response, peer);
      const { event, id = "" } = await stream.next();
      if (event !== "ready" || initial !== (id === "")) throw Failure.invalid("does not begin as a watch does");
      return [stream, id] as const;
    };
    const call = { method: "GET", path, isStreamed: true, signal, read, targetOf: () => this.#target };
    [this.#stream, this.#cursor] = await this.#context.sender.send(call);
    if (signal.aborted) this.#stream.close();
  }

  async *#follow(): AsyncGenerator<WatchEvent, undefined, undefined> {
    const { signal } = this.#controller;
    try {
      for (let failures = 0; !signal.aborted; failures++) {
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
    } finally {
      this.close();
    }
    if (signal.reason === this.#options.signal?.reason) throw signal.reason;
  }

  /** Yields the events of a connection until it breaks. Returns whether the cursor has advanced, or silence broke it. */
  async *#read(stream: EventStream): AsyncGenerator<WatchEvent, boolean, undefined> {
    const start = this.#cursor;
    if (start === "" && !this.#controller.signal.aborted) yield { kind: "reset", changes: [], cursor: "" };
    try {
      while (!this.#controller.signal.aborted) {
        const { event, id, data } = await stream.next();
        const rows: ChangeRow[] = event === undefined ? JSON.parse(data!).changes : [];
        const changes = rows.map((row) => new Change(row));
        if (id === undefined && changes.length === 0) continue;
        const kind = this.#cursor !== "" ? "changes" : event === "synced" ? "synced" : "present";
        if ((kind === "present") !== (id === undefined)) throw Failure.invalid("has an event with a misplaced id");
        this.#cursor = id ?? "";
        if (kind === "synced" || changes.length > 0) yield { kind, changes, cursor: this.#cursor };
      }
    } catch (error) {
      const failure = error instanceof Failure ? error : Failure.invalid("has an invalid event", error);
      if (!failure.details.isTransient) throw failure.toError();
      if (!this.#controller.signal.aborted) this.#context.sender.router.recordFailure(stream.peer, failure);
    } finally {
      stream.close();
      this.#stream = undefined;
    }
    return this.#cursor !== start || stream.wasSilent;
  }
}
