"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
const { checkCount, checkFields } = require("./arguments.js");
const { Database } = require("./database.js");
const { InvalidArgumentError } = require("./errors.js");
const { Token } = require("./token.js");
const { splitZone } = require("./transport.js");
const CONNECTION_OPTIONS = [
  "database",
  "token",
  "tokenFile",
  "tls",
  "fetch",
  "mayResend"
];
const LIMIT_OPTIONS = [
  "timeoutMs",
  "attemptTimeoutMs",
  "retries",
  "concurrency"
];
/** A write and the resolution of its outcome must end within the ten minutes for which that is kept. */ const TIMEOUT_MS_MAX = 300_000;
/** The hosts of this machine, as `URL` writes them. */ const LOOPBACK = /^((.*\.)?localhost\.?|127(\.\d+){3}|\[::1\])$/;
function toSettings(endpoints, options) {
  checkFields(options, [
    ...CONNECTION_OPTIONS,
    ...LIMIT_OPTIONS
  ]);
  const given = typeof endpoints === "string" ? endpoints.split(",") : endpoints;
  const list = Array.isArray(given) ? given.map((endpoint)=>String(endpoint).trim()).filter(Boolean) : [];
  if (list.length === 0) {
    throw new InvalidArgumentError('A client needs at least one endpoint, such as "127.0.0.1:8080". Without the argument it reads TRANDB_ENDPOINT.');
  }
  const timeoutMs = checkCount("timeoutMs", options.timeoutMs ?? 10_000, 1, TIMEOUT_MS_MAX);
  const token = new Token(options.token, options.tokenFile);
  const [hasTls, hasToken] = [
    options.tls !== undefined,
    token.authorization !== undefined
  ];
  return {
    endpoints: [
      ...new Set(list.map((endpoint)=>toBaseUrl(endpoint, hasTls, hasToken)))
    ],
    database: new Database(options.database),
    token,
    timeoutMs,
    attemptTimeoutMs: checkCount("attemptTimeoutMs", options.attemptTimeoutMs ?? Math.ceil(timeoutMs * 0.4), 1),
    retries: checkCount("retries", options.retries ?? 5, 0),
    concurrency: checkCount("concurrency", options.concurrency ?? 64, 1)
  };
}
function toBaseUrl(endpoint, hasTls, hasToken) {
  // The message must not repeat a password.
  if (endpoint.includes("@")) throw new InvalidArgumentError("An endpoint has no user or password. Pass a token.");
  const invalid = (why)=>new InvalidArgumentError(`${JSON.stringify(endpoint)} is not an endpoint: ${why}.`);
  const hasScheme = endpoint.includes("://");
  if (!hasScheme && !/:\d+\/?$/.test(endpoint)) throw invalid("write host:port, or a URL");
  const [unzoned, zone] = splitZone(endpoint);
  let url;
  try {
    url = new URL(hasScheme ? unzoned : `http://${unzoned}`);
    if (!hasScheme && (hasTls || hasToken && !LOOPBACK.test(url.hostname))) url = new URL(`https://${unzoned}`);
  } catch  {
    throw invalid("its host or port is invalid");
  }
  if (url.protocol !== "http:" && url.protocol !== "https:") throw invalid("its scheme is neither http nor https");
  if (hasTls && url.protocol === "http:") throw invalid("the option tls needs https");
  if (url.href !== url.origin + url.pathname) throw invalid("it has a query or a fragment");
  if (!url.pathname.endsWith("/")) throw invalid("the path of a gateway must end with a slash");
  return url.href.slice(0, -1).replace("]", `${zone}]`);
}
exports.toSettings = toSettings;
