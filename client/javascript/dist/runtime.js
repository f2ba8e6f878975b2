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
  return causes(error).some(({ message, code, syscall, errors })=>syscall === "connect" || syscall === "getaddrinfo" || Array.isArray(errors) && errors.length > 0 && errors.every(isConnectFailure) || /^(ECONNREFUSED|UND_ERR_CONNECT_TIMEOUT|ERR_SSL_WRONG_VERSION_NUMBER)$/.test(String(code)) || /client error \(Connect\)|^bad port$|Requests to port \d+ are blocked|wrong version number/.test(String(message)));
}
/** Returns whether an error of Node or Deno says that one side has refused the other's certificate. */ export function isCertificateFailure(error) {
  return causes(error).some(({ message, code })=>/CERT|LEAF_SIGNATURE|(UNKNOWN|INVALID)_CA$|^INVALID_PURPOSE$|^PATH_LENGTH_EXCEEDED$/.test(String(code)) || /invalid peer certificate|received fatal alert: (\w*Certificate|UnknownCA)/.test(String(message)));
}
/** Returns whether an error of Node or Deno says that the response to a TLS handshake was not TLS. */ export function isPlainHttpFailure(error) {
  return causes(error).some(({ message })=>/wrong version number|packet length too long|InvalidContentType/.test(String(message)));
}
export function describeNetworkError(error) {
  const { message, code, errors } = causes(error).at(-1) ?? {};
  const ofAddresses = Array.isArray(errors) && errors.map((one)=>one?.message).join(", ");
  const text = String(message || ofAddresses || code || error).trim();
  return isBrowser ? `${text} (the server is unreachable, or its --cors-origin does not name this page)` : text;
}
