// Generated from ../src by `just _javascript-client`. Do not edit.
// HTTP/1.1 by `node:http`. Node's `fetch` takes several times the CPU time, takes no certificates, and blocks ports.
import { concatenate, NO_BYTES } from "./bytes.js";
import { InvalidArgumentError } from "./errors.js";
import { Failure } from "./response.js";
import { RESPONSE_BYTES_MAX } from "./transport.js";
/** Shorter than the time after which the server closes an idle connection. */ const IDLE_TIMEOUT_MS = 30_000;
export function nodeTransport(endpoints, pem) {
  // No import: a bundler for browsers would look for the modules.
  if (!globalThis.process?.getBuiltinModule) {
    throw new InvalidArgumentError("Certificates in the option tls need Node 20.16 or later, or Deno.");
  }
  const pools = new Map(endpoints.map((endpoint)=>[
      endpoint,
      createPool(new URL(endpoint), pem)
    ]));
  return {
    mayResend: false,
    send: (endpoint, request)=>pools.get(endpoint).send(request),
    close: ()=>pools.forEach(({ agent })=>agent.destroy())
  };
}
function createPool(url, pem) {
  const { protocol, host: authority, port } = url;
  const http = protocol === "https:" ? process.getBuiltinModule("node:https") : process.getBuiltinModule("node:http");
  const { Buffer } = process.getBuiltinModule("node:buffer");
  const agent = new http.Agent({
    keepAlive: true,
    timeout: IDLE_TIMEOUT_MS,
    ...pem && secureOptions(pem)
  });
  const host = url.hostname.replace(/^\[|\]$/g, "");
  const base = url.pathname.replace(/\/$/, "");
  const send = ({ method, path, body, headers: given, isStreamed })=>{
    // Node writes a flat list as it is, which costs less than an object.
    const headers = [
      "host",
      authority
    ];
    for(const name in given)headers.push(name, given[name]);
    if (method === "POST") headers.push("content-length", String(Buffer.byteLength(body ?? "")));
    const request = http.request({
      agent,
      host,
      port,
      method,
      path: base + path,
      headers
    });
    const response = new Promise((resolve, reject)=>{
      request.on("error", reject).on("response", (message)=>receive(message, isStreamed, resolve, reject));
    });
    request.end(body);
    return {
      response,
      cancel: ()=>void request.destroy()
    };
  };
  return {
    agent,
    send
  };
}
function receive(message, isStreamed, resolve, reject) {
  const status = message.statusCode;
  const header = (name)=>message.headers[name];
  message.on("error", reject);
  if (status < 300 && (header("content-encoding") ?? "identity") !== "identity") {
    return reject(Failure.invalid("was compressed by a proxy, although the client has not asked for that"));
  }
  if (isStreamed && status === 200) {
    const chunks = message[Symbol.asyncIterator]();
    const stream = {
      read: async ()=>(await chunks.next()).value,
      close: ()=>void message.destroy()
    };
    return resolve({
      status,
      header,
      body: NO_BYTES,
      stream
    });
  }
  const chunks = [];
  let length = 0;
  message.on("data", (chunk)=>{
    length += chunk.length;
    if (length > RESPONSE_BYTES_MAX) reject(Failure.invalid("is too large"));
    else chunks.push(chunk);
  });
  message.on("end", ()=>resolve({
      status,
      header,
      body: chunks.length === 1 ? chunks[0] : concatenate(chunks)
    }));
}
function secureOptions(pem) {
  try {
    return {
      secureContext: process.getBuiltinModule("node:tls").createSecureContext(pem)
    };
  } catch (cause) {
    throw new InvalidArgumentError(`The option tls is invalid: ${cause.message}`, {
      cause
    });
  }
}
