// Finds transactions of `client.begin` that have writes, and get neither a commit nor a rollback.

import { warnOnce } from "./warnings.ts";

/** The uncommitted writes of a transaction. It must not refer to the transaction, which could then not be collected. */
export interface Draft {
  readonly client: object;
  /** The first key or range that was written. */
  readonly target: unknown;
}

const drafts = new Set<Draft>();
/** It is created with the first draft. */
let registry: FinalizationRegistry<Draft> | undefined;

/** Warns of `draft` if `transaction` is collected, its client closes or the process exits before `endDraft`. */
export function beginDraft(transaction: object, draft: Draft): Draft {
  if (!registry) globalThis.process?.on?.("exit", () => drafts.forEach(report));
  registry ??= new FinalizationRegistry(report);
  registry.register(transaction, draft, draft);
  drafts.add(draft);
  return draft;
}

export function endDraft(draft: Draft): void {
  registry?.unregister(draft);
  drafts.delete(draft);
}

/** Warns of the drafts of a client that has closed. */
export function reportDraftsOf(client: object): void {
  for (const draft of drafts) {
    if (draft.client === client) report(draft);
  }
}

function report(draft: Draft): void {
  endDraft(draft);
  warnOnce(
    "dropped transaction",
    `a transaction was dropped with its write of ${JSON.stringify(draft.target)}, so nothing was written. ` +
      "End each transaction of client.begin() with commit() or rollback().",
  );
}
