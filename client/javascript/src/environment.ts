// The variables `TRANDB_*`, which the command and the other clients read too.

import { readTextFile } from "./files.ts";
import type { ClientOptions, TlsOptions } from "./settings.ts";

/** Returns the endpoints of `TRANDB_ENDPOINT`, and `options` with the other variables in place of missing ones. */
export function readEnvironment(options: ClientOptions): [endpoints: string, options: ClientOptions] {
  const endpoints = variable("ENDPOINT") ?? "";
  const completed = { ...options, database: options.database ?? variable("DATABASE") };
  if (options.token === undefined && options.tokenFile === undefined) {
    completed.tokenFile = variable("TOKEN_FILE");
    if (completed.tokenFile === undefined) completed.token = variable("TOKEN");
  }
  if (!/^\s*http:/i.test(endpoints)) completed.tls ??= readTls();
  return [endpoints, completed];
}

function readTls(): TlsOptions | undefined {
  const [ca, cert] = [readFileOf("CA_CERT"), readFileOf("CLIENT_CERT")];
  if (ca === undefined && cert === undefined) return undefined;
  // The file of a certificate may also have its key.
  return { ca, cert, key: cert && (readFileOf("CLIENT_KEY") ?? cert) };
}

function readFileOf(name: string): string | undefined {
  const path = variable(name);
  return path && readTextFile(path);
}

/** An empty variable counts as not set. */
function variable(name: string): string | undefined {
  return globalThis.process?.env?.[`TRANDB_${name}`] || undefined;
}
