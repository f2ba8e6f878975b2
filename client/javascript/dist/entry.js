// Generated from ../src by `just _javascript-client`. Do not edit.
import { decodeBase64, decodeUtf8, encodeUtf8 } from "./bytes.js";
import { TranDBError } from "./errors.js";
/** A key with its value. */ export class KeyValue {
  key;
  value;
  constructor(key, value){
    this.key = key;
    this.value = value;
  }
  /** The value as UTF-8. Invalid bytes become U+FFFD. */ get text() {
    return decodeUtf8(this.value);
  }
  /** The value as a decimal integer of 64 bits. Any other value throws the code `not_an_integer`. */ get integer() {
    const integer = parseInteger(this.value);
    if (integer !== undefined) return integer;
    throw new TranDBError(`The value of ${JSON.stringify(this.key)} is not an integer.`, {
      code: "not_an_integer"
    });
  }
  /** Parses the value by `JSON.parse`, which rounds integers beyond 2⁵³. */ json() {
    return JSON.parse(this.text);
  }
}
/** A stored key with its value and version. */ export class Entry extends KeyValue {
  version;
  /** The seconds until the key expires. Only `get` and the reads of ranges report them. */ ttl;
  constructor(key, value, version, ttl){
    super(key, value);
    this.version = version;
    this.ttl = ttl;
  }
  /** A number that is greater than that of every earlier value of the key. */ get fencingToken() {
    return fencingToken(this.version);
  }
}
export function valueOfRow({ text, value }) {
  if (typeof text === "string") return encodeUtf8(text);
  return typeof value === "string" ? decodeBase64(value) : undefined;
}
export function entryOfRow(row) {
  const value = valueOfRow(row);
  return row.version && value ? new Entry(row.key, value, row.version, row.ttl) : null;
}
/** Parses an integer as the server does. */ export function parseInteger(value) {
  const digits = /^[ \t\n\f\r]*([+-]?0*\d{1,19})[ \t\n\f\r]*$/.exec(decodeUtf8(value))?.[1];
  if (digits === undefined) return undefined;
  const integer = BigInt(digits);
  return BigInt.asIntN(64, integer) === integer ? integer : undefined;
}
/** Returns the fencing token of a version. That of `eA-B` is A × 2⁶⁴ + B. */ export function fencingToken(version) {
  const [epoch, counter] = version.slice(1).split("-");
  return BigInt(`0x${epoch}`) << 64n | BigInt(`0x${counter}`);
}
