import type { LookupAddress, LookupOptions } from "node:dns";
import type { LookupFunction, Socket } from "node:net";
import type { ConnectionOptions } from "node:tls";
import { InvalidArgumentError } from "./errors.ts";
import type { Pem } from "./transport.ts";

/** Opens the connections to one endpoint. Node tries the addresses of a name in turn, each for a short time. */
export class NodeConnector {
  readonly #address: { readonly host: string; readonly port: number; readonly lookup: LookupFunction };
  readonly #tls: ConnectionOptions | undefined;
  readonly #unconnected = new WeakSet<Socket>();
  /** The addresses that have not answered. They are tried last. */
  #silent = new Set<string>();
  /** Connections share a lookup in progress. Slow lookups would otherwise take all of Node's threads for lookups. */
  #pendingLookup: Promise<LookupAddress[]> | undefined;

  constructor(host: string, port: number, hasTls: boolean, pem: Pem | undefined) {
    const lookup: LookupFunction = (name, options, callback) =>
      this.#lookUp(name, options).then(
        (all) => options.all ? callback(null, all) : callback(null, all[0].address, all[0].family),
        (error) => callback(error, []),
      );
    this.#address = { host, port, lookup };
    this.#tls = hasTls ? toTlsOptions(host, pem) : undefined;
  }

  connect(): Socket {
    const socket = this.#tls
      ? process.getBuiltinModule("node:tls").connect({ ...this.#address, ...this.#tls })
      : process.getBuiltinModule("node:net").connect(this.#address);
    this.#unconnected.add(socket);
    socket.once(this.#tls ? "secureConnect" : "connect", () => {
      this.#unconnected.delete(socket);
      this.#silent.delete(socket.remoteAddress!);
    });
    return socket.on("connectionAttemptTimeout", (address: string) => this.#silent.add(address));
  }

  /** Returns whether a socket has never been connected. It has then sent no byte of a request. */
  isUnconnected(socket: Socket | null): boolean {
    return socket !== null && this.#unconnected.has(socket);
  }

  async #lookUp(name: string, options: LookupOptions): Promise<LookupAddress[]> {
    const all = await (this.#pendingLookup ??= lookUpAll(name, options).finally(() => this.#pendingLookup = undefined));
    const silent = all.filter(({ address }) => this.#silent.has(address));
    this.#silent = new Set(silent.map(({ address }) => address));
    return [...all.filter((entry) => !silent.includes(entry)), ...silent];
  }
}

function lookUpAll(name: string, options: LookupOptions): Promise<LookupAddress[]> {
  const dns = process.getBuiltinModule("node:dns");
  return new Promise((resolve, reject) => {
    dns.lookup(name, { ...options, all: true }, (error, all) => error ? reject(error) : resolve(all));
  });
}

function toTlsOptions(host: string, pem: Pem | undefined): ConnectionOptions {
  // The name in a handshake has no final dot (RFC 6066, section 3).
  const servername = process.getBuiltinModule("node:net").isIP(host) ? undefined : host.replace(/\.$/, "");
  try {
    // An intermediate authority, or the server's own certificate, may stand in for the root.
    const options = pem && { ...pem, allowPartialTrustChain: pem.ca !== undefined };
    return { servername, secureContext: options && process.getBuiltinModule("node:tls").createSecureContext(options) };
  } catch (cause) {
    throw new InvalidArgumentError(`The option tls is invalid: ${(cause as Error).message}`, { cause });
  }
}
