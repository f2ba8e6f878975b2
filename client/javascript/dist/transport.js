// Generated from ../src by `just _javascript-client`. Do not edit.
// The differences between the `fetch` of Node, Deno and browsers.
import { checkFields } from "./arguments.js";
import { decodeUtf8 } from "./bytes.js";
import { InvalidArgumentError } from "./errors.js";
import { nodeTlsTransport } from "./node_tls.js";
export const isBrowser = !("Deno" in globalThis) && ("document" in globalThis || "importScripts" in globalThis);
export function createTransport(options) {
  const transport = platformTransport(options);
  return {
    ...transport,
    mayResend: options.mayResend ?? transport.mayResend
  };
}
function platformTransport({ fetch: custom, tls }) {
  const pem = tls && toPem(tls);
  if (custom) {
    if (pem) throw new InvalidArgumentError("A custom fetch has its own certificates: leave out the option tls.");
    // A browser refuses `fetch` as a method of another object.
    return {
      fetch: (url, init)=>custom(url, init),
      mayResend: true,
      close () {}
    };
  }
  if ("Deno" in globalThis) return denoTransport(pem);
  if (pem) return nodeTlsTransport(pem);
  const isNode = Boolean(globalThis.process?.versions?.undici) && !isBrowser && !("Bun" in globalThis);
  return {
    fetch: (url, init)=>fetch(url, init),
    mayResend: !isNode,
    close () {}
  };
}
/** Returns `undefined` if the options have no certificate. */ function toPem(tls) {
  checkFields(tls, [
    "ca",
    "cert",
    "key"
  ]);
  const [ca, cert, key] = [
    "ca",
    "cert",
    "key"
  ].map((name)=>{
    const given = tls[name];
    const text = given === undefined || typeof given === "string" ? given : decodeUtf8(given);
    if (text === undefined || text.includes("-----BEGIN ")) return text;
    throw new InvalidArgumentError(`tls.${name} must be the content of a PEM file, not its path.`);
  });
  if (!cert !== !key) throw new InvalidArgumentError("tls.cert and tls.key go together.");
  return ca || cert ? {
    ca,
    cert,
    key
  } : undefined;
}
function denoTransport(pem) {
  const client = pem && Deno.createHttpClient({
    caCerts: pem.ca ? [
      pem.ca
    ] : [],
    ...pem.cert && pem.key ? {
      cert: pem.cert,
      key: pem.key
    } : {}
  });
  return {
    fetch (url, init) {
      // Deno resends a request whose connection breaks, unless the body is a stream.
      const options = {
        ...init,
        client,
        body: typeof init.body === "string" ? toStream(init.body) : null
      };
      return fetch(url, options);
    },
    mayResend: false,
    close: ()=>client?.close()
  };
}
function toStream(text) {
  return new ReadableStream({
    start (controller) {
      controller.enqueue(new TextEncoder().encode(text));
      controller.close();
    }
  });
}
/** Returns an error of `fetch` and its causes, the outermost first. */ function causes(error) {
  const chain = [];
  for(let link = error; link && chain.length < 8; link = link.cause)chain.push(link);
  return chain;
}
/** Returns whether an error of Node or Deno proves that no connection was established. */ export function isConnectFailure(error) {
  return causes(error).some(({ message, code, syscall })=>syscall === "connect" || syscall === "getaddrinfo" || /^(ECONNREFUSED|UND_ERR_CONNECT_TIMEOUT|ERR_SSL_WRONG_VERSION_NUMBER)$|CERT|LEAF_SIGNATURE/.test(String(code)) || String(message).includes("client error (Connect)"));
}
export function describeFetchError(error) {
  const { message, code } = causes(error).at(-1) ?? {};
  const text = String(message || code || error).trim();
  return isBrowser ? `${text} (the server is unreachable, or its --cors-origin does not name this page)` : text;
}
