// Generated from ../src by `just _javascript-client`. Do not edit.
/// <reference lib="esnext.disposable" preserve="true" />
/**
 * The client of TranDB for Node, Deno and browsers. `Client` is the place to start.
 *
 * @module
 */
export { newId } from "./bytes.js";
export { Client } from "./client.js";
export { Entry, fencingToken, KeyValue } from "./entry.js";
export { ConflictError, InvalidArgumentError, LeaseEndedError, ResultLostError, TranDBError, UnavailableError, UnknownOutcomeError, UnmetConditionError } from "./errors.js";
export { compareKeys } from "./range.js";
export { key, parseKey } from "./tuple_key.js";
export { VERSION } from "./version.js";
