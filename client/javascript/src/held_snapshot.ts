// The snapshot that the server opens for a loop over several pages.

import { TranDBError, UnavailableError } from "./errors.ts";
import { readNothing } from "./response.ts";
import type { Sender } from "./sender.ts";
import { childController, sleep } from "./time.ts";

export const HOLD_SECONDS = 30;
const RENEWAL_MS = 1000 * HOLD_SECONDS / 4;
/** The end of a loop waits this long for the close. An unclosed snapshot expires. */
const CLOSE_TIMEOUT_MS = 2000;

/** A snapshot that is renewed until it is closed, its client closes, or this object is garbage collected. */
export interface HeldSnapshot {
  readonly id: string;
  /** It never rejects. */
  close(): Promise<void>;
}

/** The parts of a client that a held snapshot uses. */
type Holder = { sender: Sender; closing: AbortSignal; cleanups: Set<() => Promise<unknown>> };

export function holdSnapshot({ sender, closing, cleanups }: Holder, id: string): HeldSnapshot {
  const path = `/snapshots/${id}`;
  const holding = childController(closing);
  const close = async () => {
    holding.abort();
    if (!cleanups.delete(close)) return;
    await sender.send({ method: "DELETE", path, timeoutMs: CLOSE_TIMEOUT_MS, read: readNothing }).catch(() => {});
  };
  const renew = async (held: WeakRef<HeldSnapshot>) => {
    const { signal } = holding;
    const call = { method: "POST", path: `${path}/renew`, body: `{"ttl":${HOLD_SECONDS}}`, signal, read: readNothing };
    for (let hasEnded = false; !hasEnded;) {
      await sleep(RENEWAL_MS, signal, true);
      if (signal.aborted || !held.deref()) break;
      const renewal = sender.send({ ...call, priority: "high", isBackground: true });
      hasEnded = await renewal.then(() => false, (error) => error.status === 410);
    }
    await close();
  };
  // No closure may refer to this object.
  const snapshot = { id, close };
  cleanups.add(close);
  void renew(new WeakRef(snapshot));
  return snapshot;
}

/** Rethrows the error of a page, with advice if the loop's snapshot is gone. */
export function explainLostMoment(cause: unknown): never {
  if (!(cause instanceof TranDBError && cause.status === 410)) throw cause;
  throw new UnavailableError(
    "The loop has lost the moment that it was reading. Discard its results, and run it again. If the pages may be " +
      "of different moments, pass { consistent: false }.",
    { problem: cause.problem, cause },
  );
}
