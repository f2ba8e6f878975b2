// Generated from ../src by `just _javascript-client`. Do not edit.
/** Like `JSON.stringify`, but refuses values that it would turn into others, such as `NaN` or a `Map`. */
export declare function toJson(value: unknown): string;
