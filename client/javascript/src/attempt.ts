// One request to one endpoint, within its time limits.

import { type Database, DATABASE_HEADER, WRONG_DATABASE } from "./database.ts";
import type { Problem } from "./errors.ts";
import { blameProxy } from "./proxy.ts";
import { Failure } from "./response.ts";
import type { Settings } from "./settings.ts";
import { now, onAbort, startTimer } from "./time.ts";
import { type HttpRequest, type HttpResponse, type Peer, type Transport } from "./transport.ts";

/** An attempt is *silent* if no byte of the response has arrived this long after its request was sent. */
const SILENCE_MS = 1000;
/** A larger request may spend a second in the buffers of the network, which looks like silence. */
const HEDGED_BYTES_MAX = 64 * 1024;
/** The speed that is assumed for the buffered part of a request. */
const BUFFERED_BYTES_PER_MS = 1000;

/** A request, and the way to read its response. */
export interface Query<T> extends HttpRequest {
  /** Whether it sends or aborts a write, or opens, renews or ends a session. */
  readonly mayWrite?: boolean;
  /** Whether an attempt ends after its `timeoutMs` even while bytes arrive. */
  readonly ignoresProgress?: boolean;
  /** The size of the value in a write of one key. It counts in place of the body, which base64 may have inflated. */
  readonly valueBytes?: number;
  /** Converts each error of the server before the client interprets it. */
  readonly convertProblem?: (problem: Problem) => Problem;
  /** Receives the response of each attempt, whatever its status. */
  readonly onResponse?: (response: HttpResponse) => void;
  /** Reads a successful response. */
  readonly read: (response: HttpResponse, peer: Peer) => T | Promise<T>;
}

/** The destination and the limits of an attempt. */
export interface Attempt extends Peer {
  /** The time without progress after which the attempt ends. */
  readonly timeoutMs: number;
  /** A shorter limit for the lookup, the connection and its handshake. */
  readonly connectMs?: number;
  readonly deadline: number;
  signal: AbortSignal | undefined;
  /** Called when the attempt is silent. It may replace `signal`. The attempt goes on. */
  readonly onSilent?: () => void;
  /** It gives the request its header, and learns from the response. A lookup of leaders has none. */
  readonly database?: Database;
}

type Network = { readonly settings: Settings; readonly transport: Transport };
export type Success<T> = { readonly value: T; readonly response: HttpResponse; readonly failure?: undefined };
export type Outcome<T> = Success<T> | Failure;

/** Ends within the limits of `attempt`, even if a custom `fetch` ignores its signal. Records the peer's address. */
export function runAttempt<T>(network: Network, query: Query<T>, attempt: Attempt): Promise<Outcome<T>> {
  const { endpoint, timeoutMs, connectMs = timeoutMs, deadline, onSilent } = attempt;
  const { authorization } = network.settings.token;
  const { method, path, body = "", priority, isStreamed, isBackground } = query;
  const headers: Record<string, string> = query.headers ? { ...query.headers } : {};
  if (method === "POST" && typeof body === "string") headers["content-type"] = "application/json";
  const database = attempt.database?.header;
  if (database) headers[DATABASE_HEADER] = database;
  if (authorization) headers.authorization = authorization;
  const isLong = (query.valueBytes ?? body.length) > HEDGED_BYTES_MAX;
  // The end of a long body travels unseen, from the buffers of the system or of a proxy.
  const bufferedMs = isLong ? Math.min(body.length / BUFFERED_BYTES_PER_MS, timeoutMs) : 0;
  const limitMs = timeoutMs + bufferedMs;
  const startedAt = now();
  let progressAt = bufferedMs > 0 ? startedAt : undefined;
  let silentAt = onSilent && !isLong ? startedAt + SILENCE_MS : Infinity;
  let isUnsent = true;
  const onSent = (address?: string) => {
    isUnsent = false;
    attempt.address = address;
    silentAt = Math.max(silentAt, now() + SILENCE_MS);
  };
  const onProgress = () => {
    silentAt = Infinity;
    if (!query.ignoresProgress) progressAt = now();
  };
  const request = {
    method,
    path,
    body: query.body,
    priority,
    isLong,
    isStreamed,
    isBackground,
    headers,
    onSent,
    onProgress,
  };
  const pending = network.transport.send(endpoint, request);
  return new Promise((resolve) => {
    let cancelTimer = () => {};
    let detach = () => {};
    const end = (outcome: Outcome<T>) => {
      cancelTimer();
      detach();
      resolve(outcome);
      // The body of a server's error was read, so its connection can be used again.
      if (outcome instanceof Failure && (isStreamed || !outcome.details.problem)) pending.cancel();
    };
    const giveUp = (message: string) => end(Failure.unanswered(message, isUnsent));
    // One timer serves all limits, since each timer shows in the CPU time of a call.
    const checkLimits = (time: number) => {
      const firstMs = isUnsent ? connectMs : timeoutMs;
      const standsStillAt = progressAt === undefined || isUnsent ? startedAt + firstMs : progressAt + limitMs;
      if (time >= Math.min(standsStillAt, deadline)) {
        if (isUnsent) return giveUp(`no connection within ${Math.round(connectMs)} ms`);
        if (progressAt === undefined) return giveUp(`no response within ${Math.round(timeoutMs)} ms`);
        if (time >= standsStillAt) return giveUp(`the transfer has stood still for ${Math.round(limitMs)} ms`);
        return giveUp("the transfer has not ended within the call's timeoutMs");
      }
      if (time >= silentAt) {
        silentAt = isUnsent ? time + SILENCE_MS : Infinity;
        if (!isUnsent) onSilent!();
      }
      const dueAt = Math.min(standsStillAt, deadline, silentAt);
      // Fake timers may run ahead of the clock.
      cancelTimer = startTimer(Math.round(dueAt - time), () => checkLimits(Math.max(now(), dueAt)), isBackground);
      // `onSilent` may have replaced the signal.
      detach();
      if (attempt.signal) detach = onAbort(attempt.signal, () => giveUp("the call was cancelled"));
    };
    checkLimits(startedAt);
    interpret(query, pending.response, attempt).then(end, (error) => end(Failure.ofNetwork(error, isUnsent)));
  });
}

/** Rejects only if no response arrives. */
async function interpret<T>(query: Query<T>, pending: Promise<HttpResponse>, attempt: Attempt): Promise<Outcome<T>> {
  const response = await pending;
  // A concurrent call may have learned another database since this attempt began.
  if (attempt.database?.learn(response) === false && !query.mayWrite) return Failure.ofProblem(WRONG_DATABASE);
  query.onResponse?.(response);
  if (response.status < 200 || response.status > 299) {
    const failure = Failure.ofResponse(response, query.method, query.convertProblem);
    return blameProxy(query, failure) ?? failure;
  }
  try {
    return { value: await query.read(response, attempt), response };
  } catch (error) {
    if (error instanceof Failure) return error;
    if (response.mayBeCut && error instanceof SyntaxError) return Failure.unanswered("the response was cut off");
    return Failure.invalid("is not valid for this request", error);
  }
}
