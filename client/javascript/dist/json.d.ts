// Generated from ../src by `just _javascript-client`. Do not edit.
import type { KeyValue } from "./entry.js";
/** Like `JSON.stringify`, but refuses values that it would turn into others, such as `NaN` or a `Map`. */
export declare function toJson(value: unknown): string;
/** Like `JSON.parse`, but refuses values that would change, or that the other clients refuse. */
export declare function fromJson<T>(found: KeyValue | null): T | null;
/** Like `fromJson`. With `allowsBigints`, each large integer that a number cannot write back becomes a `bigint`. */
export declare function parseExactly<T>(found: KeyValue, allowsBigints: boolean): T;
/** Decodes a value for `JSON.parse`. Invalid bytes throw the same class of error as invalid JSON. */
export declare function jsonTextOf({ key, value }: KeyValue): string;
