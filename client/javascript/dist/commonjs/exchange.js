"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
// One call: attempts at the endpoints, until an answer or a final failure.
//
// If an attempt is silent, the call sends a *hedge*: its next attempt begins at once. The silent attempt counts as
// failed, but goes on in the background. The first answer of any attempt ends the call.
const { runAttempt } = require("./attempt.js");
const { maySucceedLater, summarize } = require("./failed_attempts.js");
const { mayRepeat } = require("./outcome_ages.js");
const { needsProbe, PROBE } = require("./proxy.js");
const { Failure } = require("./response.js");
const { ageMs, backoffMs, childController, moment, now, sleep } = require("./time.js");
const RETRY_DELAY_MS_MIN = 50;
const RETRY_DELAY_MS_MAX = 2000;
const RETRY_AFTER_MS_MAX = 5000;
/** The time to connect while the call has other endpoints to try. */ const CONNECT_MS_MAX = 2000;
/** A proxy waits at least this long for a node before it sends the request to another one. */ const PROXY_PATIENCE_MS = 1000;
/** The attempts of one call. */ class Exchange {
  #router;
  #call;
  #deadline;
  #tried = [];
  #failed = [];
  #answer;
  #wasSlow = false;
  /** It exists from the hedge on. Its abort cancels all attempts. */ #race;
  #background;
  constructor(router, call){
    this.#router = router;
    this.#call = call;
    this.#deadline = now() + (call.timeoutMs ?? router.settings.timeoutMs);
  }
  /** Sends the call until it is answered, fails for good, runs out of retries or time, or is cancelled. */ async run() {
    const router = this.#router;
    const { key, targetOf, retries = router.settings.retries } = this.#call;
    router.hedges.countCall();
    let leader = key ? router.findLeader(key) : undefined;
    for(let retry = 0;; leader = undefined){
      const failure = await this.#attemptAt(leader ?? router.choose(this.#tried), leader !== undefined);
      if (this.#mustEnd) break;
      if (!failure || failure.failsOver && this.#hasUntried) continue;
      // Added to the jittered delay, so that clients rejected together do not return together.
      const delayMs = backoffMs(retry, RETRY_DELAY_MS_MIN, RETRY_DELAY_MS_MAX) + Math.min(failure.details.retryAfterMs ?? 0, RETRY_AFTER_MS_MAX);
      if (!maySucceedLater(this.#failed) || retry++ >= retries || now() + delayMs >= this.#deadline) break;
      await sleep(delayMs, this.#signal);
      if (this.#mustEnd) break;
    }
    if (this.#background) await this.#background;
    this.#race?.abort();
    const [answer, failed, wasSlow] = [
      this.#answer,
      this.#failed,
      this.#wasSlow
    ];
    const isOpen = this.#race !== undefined || failed.some(({ failure })=>failure.details.isOpen);
    if (answer && !(answer instanceof Failure)) {
      return {
        value: answer.value,
        response: answer.response,
        isOpen,
        wasSlow
      };
    }
    const wasSent = failed.some(({ failure })=>!failure.details.isUnsent);
    return {
      ...summarize(failed, targetOf?.(failed.at(-1).failure.details.problem)),
      isOpen,
      wasSlow,
      wasSent
    };
  }
  get #signal() {
    return this.#race?.signal ?? this.#call.signal;
  }
  get #hasUntried() {
    return this.#tried.length < this.#router.settings.endpoints.length;
  }
  get #mustEnd() {
    const { firstSent } = this.#call;
    if (this.#answer || this.#signal?.aborted) return true;
    return now() >= this.#deadline || firstSent !== undefined && !mayRepeat(firstSent);
  }
  /** Returns the failure of the attempt, or `undefined` if it has succeeded or gone into the background. */ #attemptAt(endpoint, isLeader) {
    const { settings, hedges } = this.#router;
    const { lacksId, retries = settings.retries, attemptTimeoutMs = settings.attemptTimeoutMs } = this.#call;
    if (!this.#tried.includes(endpoint)) this.#tried.push(endpoint);
    // After a failure, half of the remaining time is kept for the endpoints that the call has yet to try.
    const share = this.#failed.length > 0 && this.#hasUntried ? 0.5 : 1;
    const timeoutMs = Math.min(attemptTimeoutMs, (this.#deadline - now()) * share);
    const [sentAt, { authorization }] = [
      moment(),
      settings.token
    ];
    const connectMs = this.#hasUntried ? Math.min(timeoutMs, CONNECT_MS_MAX) : timeoutMs;
    return new Promise((resolve, reject)=>{
      let silence;
      const onSilent = ()=>{
        const failure = Failure.unanswered("no response yet");
        this.#router.recordFailure(attempt, failure);
        const hasTarget = this.#hasUntried || settings.endpoints.length === 1 && retries > 0;
        if (this.#race || lacksId || !hasTarget || !hedges.tryTake()) return;
        this.#failed.push(silence = {
          endpoint,
          failure
        });
        this.#race = childController(this.#call.signal);
        attempt.signal = this.#race.signal;
        this.#background = ended;
        resolve(undefined);
      };
      const [deadline, signal] = [
        this.#deadline,
        this.#signal
      ];
      const attempt = {
        endpoint,
        timeoutMs,
        connectMs,
        deadline,
        signal,
        onSilent,
        database: settings.database
      };
      const finish = (outcome)=>{
        this.#wasSlow ||= ageMs(sentAt) >= PROXY_PATIENCE_MS;
        if (silence && !this.#answer) this.#failed = this.#failed.filter((other)=>other !== silence);
        this.#record(outcome, attempt, isLeader);
        resolve(outcome instanceof Failure ? outcome : undefined);
      };
      const ended = this.#send(attempt).then((outcome)=>{
        const hasNewToken = refusesToken(outcome) && settings.token.renew(authorization) && !this.#mustEnd;
        return hasNewToken ? this.#send(attempt).then(finish, reject) : finish(outcome);
      }, reject);
    });
  }
  #record(outcome, peer, isLeader) {
    if (this.#answer) {
      // Both attempts of a race may open a stream.
      if (!(outcome instanceof Failure)) outcome.response.stream?.close();
      return;
    }
    if (outcome instanceof Failure) this.#failed.push({
      endpoint: peer.endpoint,
      failure: outcome
    });
    if (!(outcome instanceof Failure) || outcome.isFinal) {
      this.#answer = outcome;
      this.#router.recordAnswer(peer.endpoint, isLeader);
      this.#race?.abort();
    } else if (!this.#signal?.aborted) this.#router.recordFailure(peer, outcome);
  }
  #send(attempt) {
    const mustProbe = needsProbe(this.#call) && !this.#router.probed.has(attempt.endpoint);
    return mustProbe ? this.#probeAndSend(attempt) : runAttempt(this.#router, this.#call, attempt);
  }
  async #probeAndSend(attempt) {
    const probe = await runAttempt(this.#router, {
      ...PROBE,
      read: ()=>{}
    }, attempt);
    if (probe instanceof Failure) {
      const { isTransient, problem, status = problem?.status } = probe.details;
      // A proxy may refuse only the probe, whose path is no route.
      if (isTransient || status === undefined) return probe;
      if (problem?.code === "route_not_found") this.#router.probed.add(attempt.endpoint);
    }
    return await runAttempt(this.#router, this.#call, attempt);
  }
}
function refusesToken(outcome) {
  return outcome instanceof Failure && [
    401,
    403
  ].includes(outcome.details.problem?.status ?? 0);
}
exports.Exchange = Exchange;
