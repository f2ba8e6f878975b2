// Generated from ../src by `just _javascript-client`. Do not edit.
export declare function encodeUtf8(text: string): Uint8Array;
export declare function decodeUtf8(bytes: Uint8Array): string;
export declare function encodeBase64(bytes: Uint8Array): string;
export declare function decodeBase64(text: string): Uint8Array;
export declare function concatenate(chunks: readonly Uint8Array[]): Uint8Array;
/** Returns a new id for a write: a random UUID. It also works on plain-HTTP pages, which lack `crypto.randomUUID`. */
export declare function newId(): string;
