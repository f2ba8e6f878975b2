// Refuses calls of a client from inside the function of one of its transactions.

import { InvalidArgumentError } from "./errors.ts";
import { createTaskLocal } from "./tasks.ts";

/** One run of a transaction's function. */
interface Run {
  /** The identity of the transaction's client. */
  readonly owner: object;
  hasEnded: boolean;
  mistake?: Error;
}

const runs = createTaskLocal<readonly Run[]>();

/** Runs the function of a transaction. A refused call fails the function, even if the function catches the error. */
export async function runFunction<T>(owner: object, work: () => T | Promise<T>): Promise<T> {
  const run: Run = { owner, hasEnded: false };
  const outer = runs.getStore()?.filter(({ hasEnded }) => !hasEnded) ?? [];
  try {
    const result = await runs.run([...outer, run], work);
    if (run.mistake) throw run.mistake;
    return result;
  } finally {
    run.hasEnded = true;
  }
}

/** Throws if the caller is the function of a transaction of this client. */
export function checkOutsideFunction(owner: object, action: "reads" | "writes" | "begins a transaction"): void {
  const run = runs.getStore()?.find((run) => run.owner === owner && !run.hasEnded);
  if (!run) return;
  throw run.mistake = new InvalidArgumentError(
    `The function of a transaction ${action} through the client, which is outside the transaction. Nothing was ` +
      "written. Use tx instead, as in tx.get and tx.put. To work outside the transaction, use a second client.",
  );
}
