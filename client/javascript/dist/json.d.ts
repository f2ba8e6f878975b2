// Generated from ../src by `just _javascript-client`. Do not edit.
import type { KeyValue } from "./entry.js";
/** Like `JSON.stringify`, but refuses values that it would turn into others, such as `NaN` or a `Map`. */
export declare function toJson(value: unknown): string;
/** Like `JSON.parse`, but refuses integers that a number would change. */
export declare function fromJson<T>(found: KeyValue | null): T | null;
