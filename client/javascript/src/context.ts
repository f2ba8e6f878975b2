import type { Client } from "./client.ts";
import type { Sender } from "./sender.ts";

/** The parts of a client that its watches, snapshots, sessions and locks use. */
export interface Context {
  readonly client: Client;
  readonly sender: Sender;
  /** Aborts when `close` begins. */
  readonly closing: AbortSignal;
  /** The functions by which `close` ends the client's sessions and locks. */
  readonly cleanups: Set<() => Promise<unknown>>;
}
