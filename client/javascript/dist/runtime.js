// Generated from ../src by `just _javascript-client`. Do not edit.
// The runtime, and the meaning of its network errors.
export const isDeno = "Deno" in globalThis;
export const isBrowser = !isDeno && ("document" in globalThis || "importScripts" in globalThis);
export const isNode = Boolean(globalThis.process?.versions?.undici) && !isDeno && !isBrowser && !("Bun" in globalThis);
/** Returns an error and its causes, the outermost first. */ function causes(error) {
  const chain = [];
  for(let link = error; link && chain.length < 8; link = link.cause)chain.push(link);
  return chain;
}
/** Returns whether an error of Node or Deno proves that no connection was established. */ export function isConnectFailure(error) {
  return causes(error).some(({ message, code, syscall })=>syscall === "connect" || syscall === "getaddrinfo" || /^(ECONNREFUSED|UND_ERR_CONNECT_TIMEOUT|ERR_SSL_WRONG_VERSION_NUMBER)$|CERT|LEAF_SIGNATURE/.test(String(code)) || /client error \(Connect\)|^bad port$|Requests to port \d+ are blocked|wrong version number/.test(String(message)));
}
export function describeNetworkError(error) {
  const { message, code } = causes(error).at(-1) ?? {};
  const text = String(message || code || error).trim();
  return isBrowser ? `${text} (the server is unreachable, or its --cors-origin does not name this page)` : text;
}
