// Generated from ../src by `just _javascript-client`. Do not edit.
import { checkCount, checkFields } from "./arguments.js";
import { InvalidArgumentError } from "./errors.js";
/** A write and the resolution of its outcome must end within the ten minutes for which that is kept. */ const TIMEOUT_MS_MAX = 300_000;
export function toSettings(endpoints, options) {
  checkFields(options, [
    "token",
    "tls",
    "timeoutMs",
    "attemptTimeoutMs",
    "retries",
    "concurrency",
    "fetch",
    "mayResend"
  ]);
  const list = typeof endpoints === "string" ? endpoints.split(",") : endpoints;
  if (!Array.isArray(list) || list.length === 0) {
    throw new InvalidArgumentError('A client needs at least one endpoint, such as "127.0.0.1:8080".');
  }
  const timeoutMs = checkCount("timeoutMs", options.timeoutMs ?? 10_000, 1, TIMEOUT_MS_MAX);
  return {
    endpoints: [
      ...new Set(list.map((endpoint)=>toBaseUrl(String(endpoint).trim(), options.tls !== undefined)))
    ],
    authorization: options.token === undefined ? undefined : toAuthorization(options.token),
    timeoutMs,
    attemptTimeoutMs: checkCount("attemptTimeoutMs", options.attemptTimeoutMs ?? Math.ceil(timeoutMs * 0.4), 1),
    retries: checkCount("retries", options.retries ?? 5, 0),
    concurrency: checkCount("concurrency", options.concurrency ?? 64, 1)
  };
}
function toBaseUrl(endpoint, hasTls) {
  // The message must not repeat a password.
  if (endpoint.includes("@")) throw new InvalidArgumentError("An endpoint has no user or password. Pass a token.");
  const invalid = (why)=>new InvalidArgumentError(`${JSON.stringify(endpoint)} is not an endpoint: ${why}.`);
  const hasScheme = endpoint.includes("://");
  if (!hasScheme && !/:\d+\/?$/.test(endpoint)) throw invalid("write host:port, or a URL");
  let url;
  try {
    url = new URL(hasScheme ? endpoint : `${hasTls ? "https" : "http"}://${endpoint}`);
  } catch  {
    throw invalid("its host or port is invalid");
  }
  if (url.protocol !== "http:" && url.protocol !== "https:") throw invalid("its scheme is neither http nor https");
  if (hasTls && url.protocol === "http:") throw invalid("the option tls needs https");
  if (url.href !== url.origin + url.pathname) throw invalid("it has a query or a fragment");
  if (!url.pathname.endsWith("/")) throw invalid("the path of a gateway must end with a slash");
  return url.href.slice(0, -1);
}
function toAuthorization(token) {
  if (typeof token === "string" && /^[!-~]+$/.test(token.trim())) return `Bearer ${token.trim()}`;
  throw new InvalidArgumentError("A token is a string of visible ASCII characters.");
}
