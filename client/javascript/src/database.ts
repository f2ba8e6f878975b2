// The header `Trandb-Database`, by which a client stays with one database.

import { InvalidArgumentError } from "./errors.ts";
import { type HttpResponse, splitZone } from "./transport.ts";

export const DATABASE_HEADER = "trandb-database";
/** The value of the header that asks for the id, and checks nothing. */
export const UNKNOWN_DATABASE = "?";

const ID = /^[\da-f]{16}$/;

/** The record that all requests for one write share. */
export interface Origin {
  /** The endpoint of an unknown database at which the write may have arrived. Only its cluster may take a copy. */
  endpoint?: string;
}

/** The database of a client. */
export class Database {
  /** It is `undefined` until a response names it, and `any` if the client accepts all databases. */
  #id: string | undefined;

  constructor(id: string | undefined) {
    if (id !== undefined && id !== "any" && !(typeof id === "string" && ID.test(id))) {
      throw new InvalidArgumentError(`database must be "any" or the 16 hex digits of its id, not "${String(id)}".`);
    }
    this.#id = id;
  }

  /** Returns the header of a request to `endpoint`. */
  headerFor(endpoint: string, origin: Origin | undefined): string | undefined {
    if (origin?.endpoint !== undefined && origin.endpoint !== endpoint) {
      const { protocol, hostname, port } = new URL(splitZone(origin.endpoint)[0]);
      return `at ${hostname.replace(/\.$/, "")}:${port || (protocol === "https:" ? 443 : 80)}`;
    }
    return this.#id === "any" ? undefined : this.#id ?? UNKNOWN_DATABASE;
  }

  /** Keeps the first id. Returns whether the response to a request with `header` names the client's database. */
  learn(header: string | undefined, response: HttpResponse): boolean {
    const id = header === undefined || header === this.#id ? undefined : response.header(DATABASE_HEADER);
    return id !== undefined && ID.test(id) && (this.#id ??= id) === id;
  }
}
