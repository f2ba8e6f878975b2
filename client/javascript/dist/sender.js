// Generated from ../src by `just _javascript-client`. Do not edit.
// One call: attempts at the endpoints in turn, until a response or a final failure.
import { Endpoints } from "./endpoints.js";
import { TranDBError, UnavailableError } from "./errors.js";
import { maySucceedLater, summarize } from "./failed_attempts.js";
import { LeaderCache, LOOKUP_TIMEOUT_MS } from "./leader_cache.js";
import { mayRepeat } from "./outcome_ages.js";
import { blameProxy, needsProbe, PROBE } from "./proxy.js";
import { Failure, readJson } from "./response.js";
import { Semaphore } from "./semaphore.js";
import { ageMs, backoffMs, moment, now, onAbort, sleep, startTimer } from "./time.js";
import { PIECE_BYTES } from "./transport.js";
const RETRY_DELAY_MS_MIN = 50;
const RETRY_DELAY_MS_MAX = 2000;
const RETRY_AFTER_MS_MAX = 5000;
/** A proxy waits at least this long for a node before it sends the request to another one. */ const PROXY_PATIENCE_MS = 1000;
/** The speed that is assumed for the buffered part of a request. */ const BUFFERED_BYTES_PER_MS = 1000;
const LOOKUP = {
  method: "GET",
  path: "/cluster",
  priority: "low",
  isBackground: true
};
/** The endpoints of a client, and its calls in progress. */ export class Sender {
  settings;
  transport;
  endpoints;
  #permits;
  /** `undefined` if calls stay with one endpoint. */ #leaders;
  #lookups = new AbortController();
  /** The endpoints that have no proxy which decodes paths. */ #probed = new Set();
  #lastResponseAt = -Infinity;
  #calls = 0;
  #isClosed = false;
  #onIdle = ()=>{};
  constructor(settings, transport, { rotates = true } = {}){
    this.settings = settings;
    this.transport = transport;
    this.#permits = new Semaphore(settings.concurrency);
    this.endpoints = new Endpoints(settings.endpoints, rotates);
    this.#leaders = rotates && settings.endpoints.length > 1 ? new LeaderCache() : undefined;
  }
  /** Sends a call whose failure leaves nothing in doubt, such as a read. */ send(call) {
    return this.admit(call, async ()=>{
      const result = await this.exchange(call);
      if (!result.failure) return result.value;
      call.signal?.throwIfAborted();
      throw result.failure.toError(result.message);
    });
  }
  /** Runs `work` once fewer than `concurrency` calls are in progress. */ async admit({ signal, priority }, work) {
    signal?.throwIfAborted();
    if (this.#isClosed) throw closedError();
    let hasPermit = false;
    this.#calls++;
    try {
      if (priority !== "high" && !(hasPermit = this.#permits.tryAcquire())) {
        const queuedAt = now();
        await this.#permits.wait(signal);
        hasPermit = true;
        signal?.throwIfAborted();
        // During an outage a long queue must not take one timeout after the other.
        if (now() - Math.max(queuedAt, this.#lastResponseAt) > this.settings.timeoutMs) {
          throw new UnavailableError("No node has served the calls before this one. Nothing was sent: try again.");
        }
      }
      return await work();
    } finally{
      if (hasPermit) this.#permits.release();
      if (--this.#calls === 0) this.#onIdle();
    }
  }
  /** Refuses further calls, and waits for those in progress. */ async drain() {
    this.#isClosed = true;
    this.#lookups.abort();
    if (this.#calls > 0) await new Promise((resolve)=>this.#onIdle = resolve);
  }
  /** Sends a call until it succeeds, fails for good, runs out of retries or time, or is cancelled. */ async exchange(call) {
    const { settings, endpoints } = this;
    const { signal, firstSent, attemptTimeoutMs = settings.attemptTimeoutMs, retries = settings.retries } = call;
    const deadline = now() + (call.timeoutMs ?? settings.timeoutMs);
    const mustEnd = ()=>signal?.aborted || now() >= deadline || firstSent && !mayRepeat(firstSent);
    const tried = [];
    const failed = [];
    let untried = settings.endpoints.length - 1;
    let isOpen = false;
    let wasSlow = false;
    for(let retry = 0;;){
      const endpoint = endpoints.choose(tried, failed.length === 0 ? this.#findLeader(call.key) : undefined);
      // After a failure, half of the remaining time is kept for the endpoints that the call has yet to try.
      const share = failed.length > 0 && untried > 0 ? 0.5 : 1;
      const silenceMs = Math.min(attemptTimeoutMs, (deadline - now()) * share);
      const { authorization } = settings.token;
      const sentAt = moment();
      let outcome = await this.#attemptAt(call, endpoint, silenceMs, deadline);
      if (refusesToken(outcome) && settings.token.renew(authorization) && !mustEnd()) {
        outcome = await this.#attemptAt(call, endpoint, silenceMs, deadline);
      }
      wasSlow ||= ageMs(sentAt) >= PROXY_PATIENCE_MS;
      if (!(outcome instanceof Failure)) {
        this.#recordResponse(endpoint, call.key);
        return {
          value: outcome.value,
          response: outcome.response,
          isOpen,
          wasSlow
        };
      }
      const { blamesEndpoint, details: { isTransient, problem, retryAfterMs = 0 } } = outcome;
      isOpen ||= outcome.details.isOpen;
      failed.push({
        endpoint,
        failure: outcome
      });
      if (signal?.aborted) break;
      if (blamesEndpoint) endpoints.avoid(endpoint);
      else if (!isTransient) {
        this.#recordResponse(endpoint, call.key);
        break;
      }
      // A healthy node may lose its leader, or be busy for a moment, so later calls do not avoid that node.
      const failsOver = blamesEndpoint || problem?.code === "outcome_unknown" || problem?.code === "overloaded";
      if (failsOver) this.#leaders?.forget(endpoint);
      if (failsOver && tried.push(endpoint) === settings.endpoints.length) tried.shift();
      if (!failsOver || untried-- <= 0) {
        // Added to the jittered delay, so that clients rejected together do not return together.
        const delayMs = backoffMs(retry, RETRY_DELAY_MS_MIN, RETRY_DELAY_MS_MAX) + Math.min(retryAfterMs, RETRY_AFTER_MS_MAX);
        if (!maySucceedLater(failed) || retry++ >= retries || now() + delayMs >= deadline) break;
        await sleep(delayMs, signal);
      }
      if (mustEnd()) break;
    }
    const wasSent = failed.some(({ failure })=>!failure.details.isUnsent);
    return {
      ...summarize(failed, call.targetOf?.(failed.at(-1).failure.details.problem)),
      isOpen,
      wasSlow,
      wasSent
    };
  }
  /** Returns the leader of the key's shard, if it is responsive. Starts a background lookup when one is due. */ #findLeader(key) {
    const leaders = this.#leaders;
    if (!key || !leaders) return undefined;
    if (leaders.claimLookup() && !this.#isClosed) {
      for (const endpoint of this.settings.endpoints){
        // A failure causes no failover: a proxy may refuse only this route.
        this.#lookUpShards(leaders, endpoint).catch(()=>leaders.forget(endpoint));
      }
    }
    return leaders.route(key);
  }
  /** Asks an endpoint which shards it leads. */ async #lookUpShards(leaders, endpoint) {
    const read = (response)=>leaders.update(endpoint, readJson(response));
    const call = {
      ...LOOKUP,
      signal: this.#lookups.signal,
      read
    };
    const outcome = await this.#attempt(call, endpoint, LOOKUP_TIMEOUT_MS, now() + LOOKUP_TIMEOUT_MS);
    if (outcome instanceof Failure) throw outcome;
  }
  #recordResponse(endpoint, key) {
    if (key) this.#leaders?.recordAnswer(endpoint);
    this.#lastResponseAt = now();
    this.endpoints.restore(endpoint);
  }
  #attemptAt(call, endpoint, silenceMs, deadline) {
    return needsProbe(call) && !this.#probed.has(endpoint) ? this.#probeAndAttempt(call, endpoint, silenceMs, deadline) : this.#attempt(call, endpoint, silenceMs, deadline);
  }
  async #probeAndAttempt(call, endpoint, silenceMs, deadline) {
    const probeCall = {
      ...PROBE,
      signal: call.signal,
      read: ()=>{}
    };
    const probe = await this.#attempt(probeCall, endpoint, silenceMs, deadline);
    if (probe instanceof Failure) {
      const { isTransient, problem, status = problem?.status } = probe.details;
      // A proxy may refuse only the probe, whose path is no route.
      if (isTransient || status === undefined) return probe;
      if (problem?.code === "route_not_found") this.#probed.add(endpoint);
    }
    return await this.#attempt(call, endpoint, silenceMs, deadline);
  }
  /** Ends after `silenceMs` without progress, or at `deadline`, even if a custom `fetch` ignores its signal. */ #attempt(call, endpoint, silenceMs, deadline) {
    return new Promise((resolve)=>{
      // The end of a long body travels unseen, from the buffers of the system or of a proxy.
      const length = call.body?.length ?? 0;
      const bufferedMs = length > PIECE_BYTES ? Math.min(length / BUFFERED_BYTES_PER_MS, silenceMs) : 0;
      let progressAt = bufferedMs > 0 ? now() : undefined;
      const onProgress = call.ignoresProgress ? ()=>{} : ()=>progressAt = now();
      const pending = this.transport.send(endpoint, this.#toRequest(call, onProgress));
      let detach = ()=>{};
      const end = (outcome)=>{
        cancelTimer();
        detach();
        resolve(outcome);
        // The body of a server's error was read, so its connection can be used again.
        if (outcome instanceof Failure && (call.isStreamed || !outcome.details.problem)) pending.cancel();
      };
      const giveUp = (message)=>end(Failure.unanswered(message, pending.isUnsent?.()));
      const onTimer = ()=>{
        if (pending.isUnsent?.()) return giveUp(`no connection within ${Math.round(silenceMs)} ms`);
        if (progressAt === undefined) return giveUp(`no response within ${Math.round(silenceMs)} ms`);
        const limitMs = silenceMs + bufferedMs;
        if (now() >= progressAt + limitMs) return giveUp(`the transfer has stood still for ${Math.round(limitMs)} ms`);
        if (now() >= deadline) return giveUp("the transfer has not ended within the call's timeoutMs");
        cancelTimer = startTimer(Math.min(progressAt + limitMs, deadline) - now(), onTimer, call.isBackground);
      };
      let cancelTimer = startTimer(Math.min(silenceMs, deadline - now()), onTimer, call.isBackground);
      if (call.signal) detach = onAbort(call.signal, ()=>giveUp("the call was cancelled"));
      interpret(call, pending.response, endpoint).then(end, (error)=>end(Failure.ofNetwork(error, pending.isUnsent?.())));
    });
  }
  #toRequest(call, onProgress) {
    const { method, path, body, priority, isStreamed, isBackground, headers: given } = call;
    const { authorization } = this.settings.token;
    const headers = given ? {
      ...given
    } : {};
    if (method === "POST") headers["content-type"] = "application/json";
    if (authorization) headers.authorization = authorization;
    return {
      method,
      path,
      body,
      priority,
      isStreamed,
      isBackground,
      headers,
      onProgress
    };
  }
}
function refusesToken(outcome) {
  return outcome instanceof Failure && [
    401,
    403
  ].includes(outcome.details.problem?.status ?? 0);
}
/** Rejects only if no response arrives. */ async function interpret(call, pending, endpoint) {
  const response = await pending;
  call.onResponse?.(response);
  if (response.status < 200 || response.status > 299) {
    const failure = Failure.ofResponse(response, call.method);
    return blameProxy(call, failure) ?? failure;
  }
  try {
    return {
      value: await call.read(response, endpoint),
      response
    };
  } catch (error) {
    if (error instanceof Failure) return error;
    if (response.mayBeCut && error instanceof SyntaxError) return Failure.unanswered("the response was cut off");
    return Failure.invalid("is not valid for this request", error);
  }
}
export function closedError() {
  return new TranDBError("The client is closed.", {
    code: "client_closed"
  });
}
/** Returns a query with its `?`. It leaves out parameters that are `undefined` or `false`. */ export function toQuery(parameters) {
  const pairs = Object.entries(parameters).filter(([, value])=>value !== undefined && value !== false);
  return pairs.map(([name, value], index)=>`${index ? "&" : "?"}${name}=${encodeURIComponent(value)}`).join("");
}
