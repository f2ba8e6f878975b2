// Generated from ../src by `just _javascript-client`. Do not edit.
import type { ClientOptions } from "./settings.js";
/** Returns the endpoints of `TRANDB_ENDPOINT`, and `options` with the other variables in place of missing ones. */
export declare function readEnvironment(options: ClientOptions): [endpoints: string, options: ClientOptions];
