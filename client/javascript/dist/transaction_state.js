// Generated from ../src by `just _javascript-client`. Do not edit.
// What one run of a transaction has read and written, without I/O.
import { toInteger } from "./arguments.js";
import { concatenate, encodeUtf8 } from "./bytes.js";
import { KeyValue, parseInteger } from "./entry.js";
import { InvalidArgumentError } from "./errors.js";
import { compareKeys, contains, mayOverlap, RANGE_KEYS_MAX } from "./range.js";
/** The reads and the buffered writes of a transaction. */ export class TransactionState {
  #reads = new Map();
  /** The earliest first. */ #pages = [];
  #writes = new Map();
  /** The deletions of ranges. They precede all of `#writes`. */ #deleted = [];
  /** The checks that all reads are current. */ get readChecks() {
    const keys = Array.from(this.#reads, ([key, entry])=>({
        key,
        version: entry?.version ?? null
      }));
    return [
      ...keys,
      ...this.#pages.map(({ range })=>range)
    ];
  }
  get writes() {
    return [
      ...this.#deleted.map((range)=>({
          op: "delete",
          ...range
        })),
      ...this.#writes.values()
    ];
  }
  /** Returns the key as the transaction sees it, `null` without a value, or `undefined` if that needs a read. */ lookUp(key) {
    const write = this.#writes.get(key);
    if (write?.op === "put") return new KeyValue(key, write.value.slice());
    if (write?.op === "delete" || this.#isDeleted(key)) return null;
    const read = this.#earlierRead(key);
    if (read === undefined) return undefined;
    const value = (write && updated(read?.value, write)) ?? read?.value.slice();
    return value ? new KeyValue(key, value) : null;
  }
  /** If two concurrent reads fetch the same key, the first to return wins. */ recordRead(key, entry) {
    if (this.#earlierRead(key) === undefined) this.#reads.set(key, entry);
  }
  /** Records a page, and returns the keys that it covers as the transaction sees them, in their order. */ recordPage({ range, entries }) {
    if (!this.#pages.some((page)=>JSON.stringify(page.range) === JSON.stringify(range))) {
      this.#pages.push({
        range,
        entries: new Map(entries.map((entry)=>[
            entry.key,
            entry
          ]))
      });
    }
    const sources = [
      ...this.#pages.map((page)=>page.entries),
      this.#reads,
      this.#writes
    ];
    const keys = new Set(sources.flatMap((source)=>[
        ...source.keys()
      ]).filter((key)=>contains(range, key)));
    return [
      ...keys
    ].sort(compareKeys).flatMap((key)=>this.lookUp(key) ?? []);
  }
  /** Returns the size of a page of `range` that has `count` keys which this transaction has not deleted. */ pageLimit(range, count) {
    if (this.#deleted.some((deleted)=>mayOverlap(deleted, range))) return RANGE_KEYS_MAX;
    const hidden = [
      ...this.#writes.values()
    ].filter(({ op, key })=>op === "delete" && contains(range, key));
    return Math.min(count + hidden.length, RANGE_KEYS_MAX);
  }
  deleteRange(range) {
    for (const key of this.#writes.keys()){
      if (contains(range, key)) this.#writes.delete(key);
    }
    this.#deleted.push(range);
  }
  /** A put or a delete replaces an earlier write of its key, and additions add up. */ buffer(write) {
    const { key, op } = write;
    const earlier = this.#writes.get(key);
    if (op === "delete" && this.#isDeleted(key)) {
      this.#writes.delete(key);
    } else if (op === "put" || op === "delete" || !(earlier || this.#isDeleted(key))) {
      this.#writes.set(key, write);
    } else if (write.op === "add" && earlier?.op === "add") {
      const { ttl = write.ttl } = earlier;
      this.#writes.set(key, {
        ...write,
        ttl,
        number: toInteger(earlier.number + write.number)
      });
    } else {
      const message = `The transaction writes ${JSON.stringify(key)} already. Only a put or a delete can follow.`;
      throw new InvalidArgumentError(message);
    }
  }
  #isDeleted(key) {
    return this.#deleted.some((range)=>contains(range, key));
  }
  /** Returns the key as the server had it at its first read, alone or in a range. */ #earlierRead(key) {
    if (this.#reads.has(key)) return this.#reads.get(key);
    const page = this.#pages.find(({ range })=>contains(range, key));
    return page && (page.entries.get(key) ?? null);
  }
}
/** Returns the value after an update. Returns `undefined` for another write, and for one that will fail the commit. */ function updated(old, write) {
  if (write.op === "append") return concatenate(old ? [
    old,
    write.value
  ] : [
    write.value
  ]);
  if (write.op !== "add" && write.op !== "max") return undefined;
  if (!old) return encodeUtf8(String(write.number));
  const integer = parseInteger(old);
  if (integer === undefined) return undefined;
  const result = write.op === "add" ? integer + write.number : integer > write.number ? integer : write.number;
  return BigInt.asIntN(64, result) === result ? encodeUtf8(String(result)) : undefined;
}
