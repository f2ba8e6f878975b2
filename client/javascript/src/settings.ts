import { checkCount, checkFields } from "./arguments.ts";
import { Database } from "./database.ts";
import { InvalidArgumentError } from "./errors.ts";
import { Token } from "./token.ts";
import { splitZone } from "./transport.ts";

/** The part of `fetch` that the client needs. */
export type Fetch = (url: string, init: RequestInit) => Promise<Response>;

/** Certificates in PEM, for Node and Deno. A browser uses those of its own settings. */
export interface TlsOptions {
  /** The authorities to trust. Node then trusts no others, and Deno also its usual ones. */
  readonly ca?: string | Uint8Array;
  /** The client's certificate with its intermediates, for servers with `--tls-client-ca`. */
  readonly cert?: string | Uint8Array;
  /** The private key of `cert`. */
  readonly key?: string | Uint8Array;
}

/** The settings of a client. */
export interface ClientOptions {
  /**
   * The id of the database, or `"any"`. The default is the first database that responds. A call that reaches only
   * other databases fails with the code `wrong_database`.
   */
  readonly database?: string;
  /** The access token. With a token, `host:port` of another machine means `https`. */
  readonly token?: string;
  /** In place of `token`, in Node and Deno: the path of its file. The file is read again if the token is refused. */
  readonly tokenFile?: string;
  /** With it, an endpoint without a scheme means `https`. */
  readonly tls?: TlsOptions;
  /** The time of a call with all its attempts: 10,000 by default, at most 300,000. */
  readonly timeoutMs?: number;
  /** The time without progress after which an attempt ends: 40 % of `timeoutMs` by default. */
  readonly attemptTimeoutMs?: number;
  /** The retries of a call after a delay: 5 by default. Before them each endpoint is tried once. */
  readonly retries?: number;
  /** The most calls in progress: 64 by default. Further calls wait, and their timeout begins with their turn. */
  readonly concurrency?: number;
  /** Sends all requests, in place of `node:http` or the global `fetch`. */
  readonly fetch?: Fetch;
  /**
   * Whether `fetch` or a proxy may send a POST twice and report only the second response. The client then
   * acknowledges outcomes 30 seconds late, and aborts a write before it reports it as failed. The default is `false`
   * in Node and Deno, and `true` elsewhere or with a custom `fetch`.
   */
  readonly mayResend?: boolean;
}

/** The checked settings, apart from those of the transport. */
export interface Settings {
  /** URLs without a last slash, such as `http://127.0.0.1:8080`. Never empty. */
  readonly endpoints: readonly string[];
  readonly database: Database;
  readonly token: Token;
  readonly timeoutMs: number;
  readonly attemptTimeoutMs: number;
  readonly retries: number;
  readonly concurrency: number;
}

const CONNECTION_OPTIONS = ["database", "token", "tokenFile", "tls", "fetch", "mayResend"];
const LIMIT_OPTIONS = ["timeoutMs", "attemptTimeoutMs", "retries", "concurrency"];

/** A write and the resolution of its outcome must end within the ten minutes for which that is kept. */
const TIMEOUT_MS_MAX = 300_000;
/** The hosts of this machine, as `URL` writes them. */
const LOOPBACK = /^((.*\.)?localhost\.?|127(\.\d+){3}|\[::1\])$/;

export function toSettings(endpoints: string | readonly string[], options: ClientOptions): Settings {
  checkFields(options, [...CONNECTION_OPTIONS, ...LIMIT_OPTIONS]);
  const given = typeof endpoints === "string" ? endpoints.split(",") : endpoints;
  const list = Array.isArray(given) ? given.map((endpoint) => String(endpoint).trim()).filter(Boolean) : [];
  if (list.length === 0) {
    throw new InvalidArgumentError(
      'A client needs at least one endpoint, such as "127.0.0.1:8080". Without the argument it reads TRANDB_ENDPOINT.',
    );
  }
  const timeoutMs = checkCount("timeoutMs", options.timeoutMs ?? 10_000, 1, TIMEOUT_MS_MAX);
  const token = new Token(options.token, options.tokenFile);
  const [hasTls, hasToken] = [options.tls !== undefined, token.authorization !== undefined];
  return {
    endpoints: [...new Set(list.map((endpoint) => toBaseUrl(endpoint, hasTls, hasToken)))],
    database: new Database(options.database),
    token,
    timeoutMs,
    attemptTimeoutMs: checkCount("attemptTimeoutMs", options.attemptTimeoutMs ?? Math.ceil(timeoutMs * 0.4), 1),
    retries: checkCount("retries", options.retries ?? 5, 0),
    concurrency: checkCount("concurrency", options.concurrency ?? 64, 1),
  };
}

function toBaseUrl(endpoint: string, hasTls: boolean, hasToken: boolean): string {
  // The message must not repeat a password.
  if (endpoint.includes("@")) throw new InvalidArgumentError("An endpoint has no user or password. Pass a token.");
  const invalid = (why: string) => new InvalidArgumentError(`${JSON.stringify(endpoint)} is not an endpoint: ${why}.`);
  const hasScheme = endpoint.includes("://");
  if (!hasScheme && !/:\d+\/?$/.test(endpoint)) throw invalid("write host:port, or a URL");
  const [unzoned, zone] = splitZone(endpoint);
  let url: URL;
  try {
    url = new URL(hasScheme ? unzoned : `http://${unzoned}`);
    if (!hasScheme && (hasTls || (hasToken && !LOOPBACK.test(url.hostname)))) url = new URL(`https://${unzoned}`);
  } catch {
    throw invalid("its host or port is invalid");
  }
  if (url.protocol !== "http:" && url.protocol !== "https:") throw invalid("its scheme is neither http nor https");
  if (hasTls && url.protocol === "http:") throw invalid("the option tls needs https");
  if (url.href !== url.origin + url.pathname) throw invalid("it has a query or a fragment");
  if (!url.pathname.endsWith("/")) throw invalid("the path of a gateway must end with a slash");
  return url.href.slice(0, -1).replace("]", `${zone}]`);
}
