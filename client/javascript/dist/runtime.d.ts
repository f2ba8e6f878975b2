// Generated from ../src by `just _javascript-client`. Do not edit.
export declare const isDeno: boolean;
export declare const isBrowser: boolean;
export declare const isNode: boolean;
/** Returns whether an error of Node or Deno proves that no connection was established. */
export declare function isConnectFailure(error: unknown): boolean;
/** Returns whether an error of Node or Deno says that one side has refused the other's certificate. */
export declare function isCertificateFailure(error: unknown): boolean;
/** Returns whether an error of Node or Deno says that the response to a TLS handshake was not TLS. */
export declare function isPlainHttpFailure(error: unknown): boolean;
export declare function describeNetworkError(error: unknown): string;
