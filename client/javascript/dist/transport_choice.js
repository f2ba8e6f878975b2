// Generated from ../src by `just _javascript-client`. Do not edit.
// Chooses the transport for the runtime and the options.
import { checkFields } from "./arguments.js";
import { decodeUtf8 } from "./bytes.js";
import { denoTransport } from "./deno_transport.js";
import { InvalidArgumentError } from "./errors.js";
import { fetchTransport } from "./fetch_transport.js";
import { nodeTransport } from "./node_transport.js";
import { isDeno, isNode } from "./runtime.js";
import { splitZone } from "./transport.js";
/** The private option by which the test double injects its faults. */ export const WRAP_TRANSPORT = Symbol("wrap transport");
export function createTransport(endpoints, options) {
  const chosen = choose(endpoints, options);
  const transport = {
    ...chosen,
    mayResend: options.mayResend ?? chosen.mayResend
  };
  return options[WRAP_TRANSPORT]?.(transport) ?? transport;
}
function choose(endpoints, { fetch: custom, tls }) {
  const pem = tls && toPem(tls);
  if (!custom && !isDeno && (pem || isNode && "getBuiltinModule" in process)) return nodeTransport(endpoints, pem);
  if (endpoints.some((endpoint)=>splitZone(endpoint)[1])) {
    throw new InvalidArgumentError("An address with a zone needs Node, and no custom fetch.");
  }
  if (custom) {
    if (pem) throw new InvalidArgumentError("A custom fetch has its own certificates: leave out the option tls.");
    return fetchTransport(custom);
  }
  return isDeno ? denoTransport(pem) : fetchTransport((url, init)=>fetch(url, init));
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
