"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
// The header `Trandb-Database`, by which a client stays with one database.
const { InvalidArgumentError } = require("./errors.js");
const DATABASE_HEADER = "trandb-database";
const ID = /^[\da-f]{16}$/;
/** The problem of a read that another database has answered. */ const WRONG_DATABASE = {
  status: 421,
  code: "wrong_database",
  detail: "This server has another database than the client has used. Correct the endpoints, and create a new client.",
  outcome: "not_committed",
  retryable: false
};
/** The database of a client. */ class Database {
  /** Whether the read before a first write has succeeded. A proxy may have dropped its header. */ wasAsked = false;
  /** It is `undefined` until a response names it, and `any` if the client accepts all databases. */ #id;
  constructor(id){
    if (id !== undefined && id !== "any" && !(typeof id === "string" && ID.test(id))) {
      throw new InvalidArgumentError(`database must be "any" or the 16 hex digits of its id, not "${String(id)}".`);
    }
    this.#id = id;
  }
  /** The value of the header. `?` asks for the id, and checks nothing. */ get header() {
    return this.#id === "any" ? undefined : this.#id ?? "?";
  }
  /** Whether a read must precede a write. Without the id, two copies of the write could reach two databases. */ get mustBeAsked() {
    return this.#id === undefined && !this.wasAsked;
  }
  /** Keeps the first id. Returns `false` if the response names another database than the client's. */ learn(response) {
    const id = response.header(DATABASE_HEADER)?.match(ID)?.[0];
    this.#id ??= id;
    return !id || this.#id === id || this.#id === "any";
  }
}
exports.DATABASE_HEADER = DATABASE_HEADER;
exports.WRONG_DATABASE = WRONG_DATABASE;
exports.Database = Database;
