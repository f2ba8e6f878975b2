import { checkFields } from "./arguments.ts";
import { decodeBase64, decodeUtf8, decodeValidUtf8, encodeUtf8 } from "./bytes.ts";
import { TranDBError } from "./errors.ts";
import { jsonTextOf, parseExactly } from "./json.ts";
import { warnOnce } from "./warnings.ts";

/** A key with its value. */
export class KeyValue {
  readonly key: string;
  readonly value: Uint8Array;

  constructor(key: string, value: Uint8Array) {
    this.key = key;
    this.value = value;
  }

  /** The value as UTF-8. Invalid bytes become U+FFFD, with a warning. */
  get text(): string {
    return textOf(this.key, this.value);
  }

  /** The value as a decimal integer of 64 bits. Any other value throws the code `not_an_integer`. */
  get integer(): bigint {
    const integer = parseInteger(this.value);
    if (integer !== undefined) return integer;
    throw new TranDBError(`The value of ${JSON.stringify(this.key)} is not an integer.`, { code: "not_an_integer" });
  }

  /**
   * Parses the value by `JSON.parse`, which rounds integers beyond 2⁵³. With `bigint`, an integer that a number would
   * change becomes a `bigint`, which `putJson` writes back. Invalid UTF-8 throws a `SyntaxError`.
   */
  json<T = unknown>(options: { readonly bigint?: boolean } = {}): T {
    return checkFields(options, ["bigint"]).bigint ? parseExactly(this, true) : JSON.parse(jsonTextOf(this));
  }
}

/** A stored key with its value and version. */
export class Entry extends KeyValue {
  readonly version: string;
  /** The seconds until the key expires. Only `get` and the reads of ranges report them. */
  readonly ttl: number | undefined;

  constructor(key: string, value: Uint8Array, version: string, ttl?: number) {
    super(key, value);
    this.version = version;
    this.ttl = ttl;
  }

  /** A number that is greater than that of every earlier value of the key. */
  get fencingToken(): bigint {
    return fencingToken(this.version);
  }
}

/** A stored key without its value. */
export interface KeyInfo {
  readonly key: string;
  readonly version: string;
  /** The size of the value in bytes. */
  readonly size: number;
  /** The seconds until the key expires. */
  readonly ttl?: number;
}

/** A key in a JSON response. Its value is `text`, or base64 as `value`. */
export interface Row {
  readonly key: string;
  readonly version?: string | null;
  readonly text?: string;
  readonly value?: string | null;
  readonly ttl?: number;
}

/** Decodes the value of `key`. Invalid bytes become U+FFFD, with a warning. */
export function textOf(key: string, value: Uint8Array): string {
  const text = decodeValidUtf8(value);
  if (text !== undefined) return text;
  warnOnce(
    "invalid text",
    `the value of ${JSON.stringify(key)} is not UTF-8, so its text has lost bytes. Use the property value.`,
  );
  return decodeUtf8(value);
}

export function valueOfRow({ text, value }: Row): Uint8Array | undefined {
  if (typeof text === "string") return encodeUtf8(text);
  return typeof value === "string" ? decodeBase64(value) : undefined;
}

export function entryOfRow(row: Row): Entry | null {
  const value = valueOfRow(row);
  return row.version && value ? new Entry(row.key, value, row.version, row.ttl) : null;
}

/** Parses an integer as the server does. */
export function parseInteger(value: Uint8Array): bigint | undefined {
  const digits = /^[ \t\n\f\r]*([+-]?0*\d{1,19})[ \t\n\f\r]*$/.exec(decodeUtf8(value))?.[1];
  if (digits === undefined) return undefined;
  const integer = BigInt(digits);
  return BigInt.asIntN(64, integer) === integer ? integer : undefined;
}

/** Returns the fencing token of a version. That of `eA-B` is A × 2⁶⁴ + B. */
export function fencingToken(version: string): bigint {
  const [epoch, counter] = version.slice(1).split("-");
  return (BigInt(`0x${epoch}`) << 64n) | BigInt(`0x${counter}`);
}
