// Generated from ../src by `just _javascript-client`. Do not edit.
// The seam between the client and the HTTP of a runtime. A transport sends one request, and knows nothing of retries.
/** The largest response or event: all values that a transaction returns, fully escaped. */ export const RESPONSE_BYTES_MAX = 96 * 1024 * 1024;
