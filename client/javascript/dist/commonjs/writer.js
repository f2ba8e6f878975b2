"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
const { checkFields, checkKey, kindOf, signalOf, toBytes, toKeys, toTtl } = require("./arguments.js");
const { encodeUtf8Pooled } = require("./bytes.js");
const { ignoreLostResult } = require("./committer.js");
const { ConflictError, InvalidArgumentError, onCode, ResultLostError, TranDBError } = require("./errors.js");
const { toJson } = require("./json.js");
const { toDeletedRange } = require("./range.js");
const { Reader } = require("./reader.js");
const CONDITIONAL_FIELDS = [
  "ifVersion",
  "id",
  "signal"
];
const UPDATE_FIELDS = [
  ...CONDITIONAL_FIELDS,
  "ttl",
  "session"
];
const PUT_FIELDS = [
  ...UPDATE_FIELDS,
  "keepTtl"
];
const PUT_MANY_FIELDS = [
  "ttl",
  "keepTtl",
  "session",
  "id",
  "signal"
];
const DELETED_PAGE_KEYS = 1000;
const DELETION_PASSES_MAX = 5;
const OPERATIONS_MAX = 1024;
const TRANSACTION_BYTES_MAX = 16 * 1024 * 1024;
/** The reads and writes of a client, on which its transactions and locks build. */ class Writer extends Reader {
  #committer;
  #inspect;
  constructor(sender, committer, inspect = ()=>[]){
    super(sender);
    this.#inspect = inspect;
    this.#committer = committer;
  }
  /** Returns the entries of up to 1,024 keys in their order, at one moment. A key without a value yields `null`. */ async getMany(keys, options, ...rest) {
    const signal = signalOf(options, rest);
    const all = toKeys(keys);
    const reads = [
      ...new Set(all)
    ];
    const entries = reads.length > 1 ? (await this.commit({
      reads
    }, {
      signal
    })).entries : await Promise.all(reads.map((key)=>this.get(key, {
        signal
      })));
    const found = new Map(reads.map((key, index)=>[
        key,
        entries[index]
      ]));
    return all.map((key)=>found.get(key) ?? null);
  }
  /** Sets the value of `key`, and returns its new version. */ async put(key, value, options = {}, ...rest) {
    const write = {
      op: "put",
      key,
      value: toBytes(value),
      keepTtl: options?.keepTtl
    };
    const committed = await this.#write(write, options, PUT_FIELDS, rest);
    return required(committed, committed.versions.get(key));
  }
  /** Like `put`, with `value` as JSON. It refuses values that JSON would change, such as `NaN` or a `Date`. */ async putJson(key, value, options, ...rest) {
    return await this.put(key, toJson(value), options, ...rest);
  }
  /** Sets up to 1,024 keys of up to 16 MiB in one transaction. Returns the new version of each key. */ async putMany(entries, options = {}, ...rest) {
    const { ttl, keepTtl, session, id, signal } = checkFields(options, PUT_MANY_FIELDS, rest);
    const writes = toPairs(entries).map(([key, value])=>({
        op: "put",
        key,
        value,
        ttl,
        keepTtl,
        session
      }));
    return writes.length === 0 ? new Map() : (await this.commit({
      writes
    }, {
      id,
      signal
    })).versions;
  }
  /** Deletes `key`, which need not have a value. */ async delete(key, options = {}, ...rest) {
    await this.#write({
      op: "delete",
      key
    }, options, CONDITIONAL_FIELDS, rest).catch(ignoreLostResult);
  }
  /** Deletes `key`, and returns whether it had a value. A repeat under the same `id` returns the same. */ async deleteIfExists(key, options = {}, ...rest) {
    const checks = [
      {
        key: checkKey(key),
        exists: true
      }
    ];
    try {
      await this.commit({
        checks,
        writes: [
          {
            op: "delete",
            key
          }
        ]
      }, options, ...rest).catch(ignoreLostResult);
      return true;
    } catch (error) {
      // Without a failed check, the caller may have aborted its own id.
      if (error instanceof ConflictError && (error.failed.length > 0 || options.id === undefined)) return false;
      throw error;
    }
  }
  /** Adds to the integer under `key`, and returns the sum. A key without a value counts as 0. */ async add(key, amount = 1, options = {}, ...rest) {
    const committed = await this.#write({
      op: "add",
      key,
      number: amount
    }, options, UPDATE_FIELDS, rest);
    return required(committed, committed.results.get(key)).integer;
  }
  /** Sets `key` to `least` unless it has a greater integer, and returns the greater one. */ async max(key, least, options = {}, ...rest) {
    const committed = await this.#write({
      op: "max",
      key,
      number: least
    }, options, UPDATE_FIELDS, rest);
    return required(committed, committed.results.get(key)).integer;
  }
  /** Appends to the value of `key`, and returns its entry. After a retry that is `null` if it was not retained. */ async append(key, suffix, options = {}, ...rest) {
    const write = this.#write({
      op: "append",
      key,
      value: toBytes(suffix)
    }, options, UPDATE_FIELDS, rest);
    return (await write.catch(ignoreLostResult))?.results.get(key) ?? null;
  }
  /** Lets `key` expire in `ttl` seconds, and keeps its value and version. Returns `false` if it has no value. */ async setTtl(key, ttl, options = {}, ...rest) {
    return await this.#changeExpiry({
      op: "ttl",
      key,
      ttl: toTtl(ttl)
    }, options, rest);
  }
  /** Like `setTtl`, but removes the expiry. */ async persist(key, options = {}, ...rest) {
    return await this.#changeExpiry({
      op: "persist",
      key
    }, options, rest);
  }
  /**
   * Deletes the keys of a range, and returns their number. The whole range was empty at some moment of the call.
   *
   * Up to 10,000 keys go in one transaction. A larger range first shrinks page by page: an error then concerns only its
   * page, and another call deletes the rest. If writers keep the range that large, the code is `range_not_empty`.
   */
  async deleteRange(selection, options = {}, ...rest) {
    const { all, signal } = checkFields(options, [
      "all",
      "signal"
    ], rest);
    const range = toDeletedRange(selection, all);
    let deleted = 0;
    let lost;
    const deletePart = async (part)=>{
      try {
        const committed = await this.commit({
          writes: [
            {
              op: "delete",
              ...range,
              ...part
            }
          ]
        }, {
          signal
        });
        deleted += required(committed, committed.deleted.at(0));
      } catch (error) {
        if (!(error instanceof ResultLostError)) return onCode("transaction_too_large", false)(error);
        lost = error;
      }
      return true;
    };
    // A key can move behind the pages, so only a deletion of the whole range ends the call.
    for(let passes = 0; !await deletePart({}); passes++){
      if (passes === DELETION_PASSES_MAX) {
        const message = `Writers refill the range faster than its deletion, which has removed ${deleted} keys. ` + "Stop the writers, and call again.";
        throw new TranDBError(message, {
          code: "range_not_empty"
        });
      }
      let after;
      do {
        const { next } = await this.keyPage(range, {
          after,
          limit: DELETED_PAGE_KEYS,
          consistent: false,
          signal
        });
        if (next) await deletePart({
          ...after && {
            after
          },
          last: next
        });
        after = next ?? undefined;
      }while (after)
    }
    if (lost) throw lost;
    return deleted;
  }
  /** Commits checks, reads and writes in one request. A failed check throws a `ConflictError`. */ async commit(operations, options = {}, ...rest) {
    return await this.#committer.commit(operations, checkFields(options, [
      "id",
      "signal"
    ], rest), this.#inspect);
  }
  /** Returns the outcome of the write `id`, or `null` if the server does not know it. It may then still arrive. */ async outcome(id, options, ...rest) {
    return await this.#committer.outcome(id, signalOf(options, rest));
  }
  /**
   * Aborts the write `id`, unless it has committed. After `not_committed` it never will. Call it within nine minutes
   * of the write: later the server may have forgotten a commit.
   */
  async abort(id, options, ...rest) {
    return await this.#committer.abort(id, signalOf(options, rest));
  }
  #write(write, options, fields, rest) {
    const { ifVersion, ttl, session } = checkFields(options, fields, rest);
    if ("ifVersion" in options && ifVersion === undefined) {
      throw new InvalidArgumentError("ifVersion is undefined. Pass null for a key without a value, or leave it out.");
    }
    checkKey(write.key);
    const checks = ifVersion === undefined ? [] : [
      {
        key: write.key,
        version: ifVersion
      }
    ];
    const complete = ttl === undefined && session === undefined ? write : {
      ttl,
      session,
      ...write
    };
    return this.#committer.commit({
      checks,
      writes: [
        complete
      ]
    }, options, this.#inspect, complete);
  }
  #changeExpiry(write, options, rest) {
    return this.#write(write, options, CONDITIONAL_FIELDS, rest).catch(ignoreLostResult).then(()=>true, onCode("key_not_found", false));
  }
}
function required({ id }, result) {
  if (result === undefined) throw new ResultLostError(id);
  return result;
}
function toPairs(entries) {
  const isIterable = Symbol.iterator in Object(entries);
  const rows = isIterable ? [
    ...entries
  ] : kindOf(entries) === "Object" && Object.entries(entries);
  if (!rows || !rows.every((row)=>Array.isArray(row) && row.length === 2)) {
    throw new InvalidArgumentError("Expected keys with their values: a Map, a list of pairs, or an object.");
  }
  const pairs = new Map(rows.map(([key, value])=>[
      checkKey(key),
      toBytes(value)
    ]));
  const bytes = [
    ...pairs
  ].reduce((sum, [key, value])=>sum + encodeUtf8Pooled(key).length + value.length, 0);
  if (pairs.size > OPERATIONS_MAX || bytes > TRANSACTION_BYTES_MAX) {
    const message = `A transaction has at most ${OPERATIONS_MAX} keys and ${TRANSACTION_BYTES_MAX} bytes, ` + `not ${pairs.size} and ${bytes}. Nothing was written: split the keys over several calls.`;
    throw new InvalidArgumentError(message, {
      code: "transaction_too_large"
    });
  }
  return [
    ...pairs
  ];
}
exports.Writer = Writer;
