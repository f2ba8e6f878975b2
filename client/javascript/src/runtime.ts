// The runtime, and the meaning of its network errors.

export const isDeno: boolean = "Deno" in globalThis;
export const isBrowser: boolean = !isDeno && ("document" in globalThis || "importScripts" in globalThis);
export const isNode: boolean = Boolean(globalThis.process?.versions?.undici) && !isDeno && !isBrowser &&
  !("Bun" in globalThis);

/** Returns an error and its causes, the outermost first. */
function causes(error: unknown): { message?: string; code?: unknown; syscall?: string }[] {
  const chain = [];
  for (let link = error; link && chain.length < 8; link = (link as Error).cause) chain.push(link);
  return chain;
}

/** Returns whether an error of Node or Deno proves that no connection was established. */
export function isConnectFailure(error: unknown): boolean {
  return causes(error).some(({ message, code, syscall }) =>
    syscall === "connect" || syscall === "getaddrinfo" ||
    /^(ECONNREFUSED|UND_ERR_CONNECT_TIMEOUT|ERR_SSL_WRONG_VERSION_NUMBER)$|CERT|LEAF_SIGNATURE/.test(String(code)) ||
    /client error \(Connect\)|^bad port$|Requests to port \d+ are blocked|wrong version number/.test(String(message))
  );
}

export function describeNetworkError(error: unknown): string {
  const { message, code } = causes(error).at(-1) ?? {};
  const text = String(message || code || error).trim();
  return isBrowser ? `${text} (the server is unreachable, or its --cors-origin does not name this page)` : text;
}
