// Generated from ../src by `just _javascript-client`. Do not edit.
import { type KeyValue } from "./entry.js";
/** Like `JSON.stringify`, but refuses values that it would turn into others, such as `NaN` or a `Map`. */
export declare function toJson(value: unknown): string;
/** Like `JSON.parse`, but refuses values that would change, or that the other clients refuse. */
export declare function fromJson<T>(found: KeyValue | null): T | null;
