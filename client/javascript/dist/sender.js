// Generated from ../src by `just _javascript-client`. Do not edit.
// One call: attempts at the endpoints in turn, until a response or a final failure.
import { TranDBError, UnavailableError } from "./errors.js";
import { Failure } from "./response.js";
import { Semaphore } from "./semaphore.js";
import { backoffMs, now, onAbort, sleep, startTimer } from "./time.js";
const RETRY_DELAY_MS_MIN = 50;
const RETRY_DELAY_MS_MAX = 2000;
const RETRY_AFTER_MS_MAX = 5000;
/** The endpoints of a client, and its calls in progress. */ export class Sender {
  settings;
  transport;
  #permits;
  #endpoint;
  #lastResponseAt = -Infinity;
  #calls = 0;
  #isClosed = false;
  #onIdle = ()=>{};
  constructor(settings, transport){
    this.settings = settings;
    this.transport = transport;
    this.#permits = new Semaphore(settings.concurrency);
    this.#endpoint = settings.endpoints[0];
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
    if (this.#calls > 0) await new Promise((resolve)=>this.#onIdle = resolve);
  }
  /** Sends a call until it succeeds, fails for good, runs out of retries or time, or is cancelled. */ async exchange(call) {
    const { signal, notAfter = Infinity } = call;
    const { timeoutMs, attemptTimeoutMs, retries } = {
      ...this.settings,
      ...call
    };
    const deadline = now() + timeoutMs;
    let endpoint = this.#endpoint;
    let untried = this.settings.endpoints.length - 1;
    let isOpen = false;
    let lastProblem;
    for(let attempts = 1, retry = 0;; attempts++){
      const outcome = await this.#attempt(call, endpoint, Math.min(attemptTimeoutMs, deadline - now()));
      if (!(outcome instanceof Failure)) {
        this.#lastResponseAt = now();
        return {
          value: outcome.value,
          isOpen
        };
      }
      const { isTransient, blamesEndpoint, problem, retryAfterMs = 0 } = outcome.details;
      isOpen ||= outcome.details.isOpen;
      if (!isTransient) this.#lastResponseAt = now();
      if (problem) lastProblem = outcome;
      const message = (problem ? "" : `${endpoint}: `) + outcome.message + (lastProblem && !problem ? `; another attempt got ${lastProblem.message}` : "") + (attempts > 1 ? ` (after ${attempts} attempts)` : "");
      const failed = {
        failure: outcome,
        message,
        isOpen
      };
      if (!isTransient || signal?.aborted) return failed;
      if (blamesEndpoint) endpoint = this.failOver(endpoint);
      if (!blamesEndpoint || untried-- <= 0) {
        // Added to the jittered delay, so that clients rejected together do not return together.
        const delayMs = backoffMs(retry, RETRY_DELAY_MS_MIN, RETRY_DELAY_MS_MAX) + Math.min(retryAfterMs, RETRY_AFTER_MS_MAX);
        if (retry++ >= retries || now() + delayMs >= deadline) return failed;
        await sleep(delayMs, signal);
      }
      if (signal?.aborted || now() >= deadline || Date.now() >= notAfter) return failed;
    }
  }
  /** Returns the endpoint after `failed`. Later calls use it too, unless they have moved on already. */ failOver(failed) {
    const { endpoints } = this.settings;
    const next = endpoints[(endpoints.indexOf(failed) + 1) % endpoints.length];
    if (this.#endpoint === failed) this.#endpoint = next;
    return next;
  }
  /** Ends on time even if a custom `fetch` ignores its signal. */ #attempt(call, endpoint, timeoutMs) {
    const controller = new AbortController();
    return new Promise((resolve)=>{
      let detach = ()=>{};
      const end = (outcome)=>{
        cancelTimer();
        detach();
        resolve(outcome);
        // The body of a server's error was read, so its connection can be used again.
        if (outcome instanceof Failure && !outcome.details.problem) controller.abort();
      };
      const cancelTimer = startTimer(timeoutMs, ()=>{
        end(Failure.unanswered(`no response within ${Math.round(timeoutMs)} ms`));
      });
      detach = onAbort(call.signal, ()=>end(Failure.unanswered("the call was cancelled")));
      this.#fetch(call, {
        endpoint,
        controller
      }).then((value)=>end({
          value
        }), (error)=>end(error instanceof Failure ? error : Failure.invalid("is not valid for this request", error)));
    });
  }
  async #fetch(call, attempt) {
    const { method, body, priority } = call;
    const headers = {
      ...call.headers
    };
    if (method === "POST") headers["content-type"] = "application/json";
    if (this.settings.authorization) headers.authorization = this.settings.authorization;
    const { signal } = attempt.controller;
    const init = {
      method,
      headers,
      body,
      signal,
      priority,
      cache: "no-store",
      redirect: "manual"
    };
    let response;
    try {
      response = await this.transport.fetch(attempt.endpoint + call.path, init);
    } catch (error) {
      throw Failure.ofNetwork(error);
    }
    if (!response.ok) throw await Failure.ofResponse(response, method);
    return call.read(response, attempt);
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
