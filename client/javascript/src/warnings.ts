// Warnings of programs that are probably wrong.

type Kind = "rounded ttl" | "invalid text" | "dropped transaction";

const warned = new Set<Kind>();

/** Prints the first warning of each kind in a process. */
export function warnOnce(kind: Kind, message: string): void {
  if (warned.has(kind)) return;
  warned.add(kind);
  console.warn(`trandb: ${message}`);
}
