// HTTP/1.1 by `node:http`. Node's `fetch` takes several times the CPU time, takes no certificates, and blocks ports.

import type { Agent, IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import { concatenate, NO_BYTES } from "./bytes.ts";
import { InvalidArgumentError } from "./errors.ts";
import { NodePool } from "./node_pool.ts";
import { Failure } from "./response.ts";
import {
  type HttpRequest,
  type HttpResponse,
  type Pem,
  type PendingRequest,
  RESPONSE_BYTES_MAX,
  type Transport,
} from "./transport.ts";

/** The way to one endpoint. */
interface Route {
  readonly pool: NodePool;
  send(request: HttpRequest): PendingRequest;
}

export function nodeTransport(endpoints: readonly string[], pem: Pem | undefined): Transport {
  // No import: a bundler for browsers would look for the modules.
  if (!globalThis.process?.getBuiltinModule) {
    throw new InvalidArgumentError("Certificates in the option tls need Node 20.16 or later, or Deno.");
  }
  const routes = new Map(endpoints.map((endpoint) => [endpoint, createRoute(new URL(endpoint), pem)]));
  return {
    mayResend: false,
    send: (endpoint, request) => routes.get(endpoint)!.send(request),
    close: () => routes.forEach(({ pool }) => pool.close()),
  };
}

function createRoute(url: URL, pem: Pem | undefined): Route {
  const hasTls = url.protocol === "https:";
  const http = hasTls ? process.getBuiltinModule("node:https") : process.getBuiltinModule("node:http");
  const { Buffer } = process.getBuiltinModule("node:buffer");
  const authority = url.host;
  const host = url.hostname.replace(/^\[|\]$/g, "");
  const port = Number(url.port || (hasTls ? 443 : 80));
  const pool = new NodePool(url.protocol, hasTls ? tlsConnector(host, port, pem) : plainConnector(host, port));
  const agent = pool as unknown as Agent;
  const base = url.pathname.replace(/\/$/, "");
  const send = ({ method, path, body, headers: given, isStreamed }: HttpRequest): PendingRequest => {
    // Node writes a flat list as it is, which costs less than an object.
    const headers = ["host", authority];
    for (const name in given) headers.push(name, given[name]);
    if (method === "POST") headers.push("content-length", String(Buffer.byteLength(body ?? "")));
    const request = http.request({ agent, host, port, method, path: base + path, headers });
    const response = new Promise<HttpResponse>((resolve, reject) => {
      request.on("error", reject).on("response", (message) => receive(message, isStreamed, resolve, reject));
    });
    request.end(body);
    return { response, cancel: () => void request.destroy() };
  };
  return { pool, send };
}

function receive(
  message: IncomingMessage,
  isStreamed: boolean | undefined,
  resolve: (response: HttpResponse) => void,
  reject: (error: unknown) => void,
): void {
  const status = message.statusCode!;
  const header = (name: string) => findHeader(message.rawHeaders, name);
  message.on("error", reject);
  if (status < 300 && (header("content-encoding") ?? "identity") !== "identity") {
    return reject(Failure.invalid("was compressed by a proxy, although the client has not asked for that"));
  }
  if (isStreamed && status === 200) {
    const chunks = message[Symbol.asyncIterator]();
    const stream = { read: async () => (await chunks.next()).value, close: () => void message.destroy() };
    return resolve({ status, header, body: NO_BYTES, stream });
  }
  const chunks: Uint8Array[] = [];
  let length = 0;
  message.on("data", (chunk: Uint8Array) => {
    length += chunk.length;
    if (length > RESPONSE_BYTES_MAX) reject(Failure.invalid("is too large"));
    else chunks.push(chunk);
  });
  message.on("end", () => resolve({ status, header, body: chunks.length === 1 ? chunks[0] : concatenate(chunks) }));
}

/** Searches names and values in turn. `message.headers` would build an object of all. */
function findHeader(raw: readonly string[], name: string): string | undefined {
  for (let index = 0; index < raw.length; index += 2) {
    if (raw[index].length === name.length && raw[index].toLowerCase() === name) return raw[index + 1];
  }
}

function plainConnector(host: string, port: number): () => Socket {
  return () => process.getBuiltinModule("node:net").connect({ host, port });
}

function tlsConnector(host: string, port: number, pem: Pem | undefined): () => Socket {
  const servername = process.getBuiltinModule("node:net").isIP(host) ? undefined : host;
  const options = { host, port, servername, secureContext: pem && secureContext(pem) };
  return () => process.getBuiltinModule("node:tls").connect(options);
}

function secureContext(pem: Pem) {
  try {
    return process.getBuiltinModule("node:tls").createSecureContext(pem);
  } catch (cause) {
    throw new InvalidArgumentError(`The option tls is invalid: ${(cause as Error).message}`, { cause });
  }
}
