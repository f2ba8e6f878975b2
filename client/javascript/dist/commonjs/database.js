"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
// The header `Trandb-Database`, by which a client stays with one database.
const { InvalidArgumentError } = require("./errors.js");
const { splitZone } = require("./transport.js");
const DATABASE_HEADER = "trandb-database";
/** The value of the header that asks for the id, and checks nothing. */ const UNKNOWN_DATABASE = "?";
const ID = /^[\da-f]{16}$/;
/** The database of a client. */ class Database {
  /** It is `undefined` until a response names it, and `any` if the client accepts all databases. */ #id;
  constructor(id){
    if (id !== undefined && id !== "any" && !(typeof id === "string" && ID.test(id))) {
      throw new InvalidArgumentError(`database must be "any" or the 16 hex digits of its id, not "${String(id)}".`);
    }
    this.#id = id;
  }
  /** Returns the header of a request to `endpoint`. */ headerFor(endpoint, origin) {
    if (origin?.endpoint !== undefined && origin.endpoint !== endpoint) {
      const { protocol, hostname, port } = new URL(splitZone(origin.endpoint)[0]);
      return `at ${hostname.replace(/\.$/, "")}:${port || (protocol === "https:" ? 443 : 80)}`;
    }
    return this.#id === "any" ? undefined : this.#id ?? UNKNOWN_DATABASE;
  }
  /** Keeps the first id. Returns whether the response to a request with `header` names the client's database. */ learn(header, response) {
    const id = header === undefined || header === this.#id ? undefined : response.header(DATABASE_HEADER);
    return id !== undefined && ID.test(id) && (this.#id ??= id) === id;
  }
}
exports.DATABASE_HEADER = DATABASE_HEADER;
exports.UNKNOWN_DATABASE = UNKNOWN_DATABASE;
exports.Database = Database;
