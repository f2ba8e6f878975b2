// Generated from ../src by `just _javascript-client`. Do not edit.
import type { Sender } from "./sender.js";
import type { Writer } from "./writer.js";
/** The parts of a client that its watches, snapshots, sessions and locks use. */
export interface Context {
    /** The client as its user sees it. */
    readonly client: Writer;
    /** The client for its own work. Its writes carry no guard, and it may be used in a transaction's function. */
    readonly internal: Writer;
    readonly sender: Sender;
    /** Aborts when `close` begins. */
    readonly closing: AbortSignal;
    /** The functions by which `close` ends the client's sessions, locks and held snapshots. */
    readonly cleanups: Set<() => Promise<unknown>>;
    /** The end of the pause after each recent release of a lock, by its key. */
    readonly pauseEnds: Map<string, number>;
}
