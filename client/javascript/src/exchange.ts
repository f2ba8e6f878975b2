// One call: attempts at the endpoints, until an answer or a final failure.
//
// If an attempt is silent, the call sends a *hedge*: its next attempt begins at once. The silent attempt counts as
// failed, but goes on in the background. The first answer of any attempt ends the call.

import { type Attempt, type Outcome, type Query, runAttempt, type Success } from "./attempt.ts";
import type { Problem } from "./errors.ts";
import { type FailedAttempt, maySucceedLater, summarize, type Target } from "./failed_attempts.ts";
import { mayRepeat } from "./outcome_ages.ts";
import { needsProbe, PROBE } from "./proxy.ts";
import { Failure } from "./response.ts";
import type { Router } from "./router.ts";
import type { Settings } from "./settings.ts";
import { ageMs, backoffMs, childController, type Moment, moment, now, sleep } from "./time.ts";
import type { Peer } from "./transport.ts";

const RETRY_DELAY_MS_MIN = 50;
const RETRY_DELAY_MS_MAX = 2000;
const RETRY_AFTER_MS_MAX = 5000;
/** The time to connect while the call has other endpoints to try. */
const CONNECT_MS_MAX = 2000;
/** A proxy waits at least this long for a node before it sends the request to another one. */
const PROXY_PATIENCE_MS = 1000;

/** A request that is safe to repeat. */
export interface Call<T> extends Query<T>, Partial<Pick<Settings, "timeoutMs" | "attemptTimeoutMs" | "retries">> {
  readonly signal?: AbortSignal;
  /** The key or prefix whose shard's leader gets the first attempt. */
  readonly key?: string;
  /** Whether each copy takes effect, as when it opens a session. Such a call sends no hedge. */
  readonly lacksId?: boolean;
  /** The moment of the first copy of a write. It limits the retries. */
  readonly firstSent?: Moment;
  /** Returns the key or the prefix that the message of a failure names. */
  readonly targetOf?: (problem: Problem | undefined) => Target | undefined;
}

/** The end of a call without a success. */
export interface Failed {
  readonly failure: Failure;
  readonly message: string;
  /** `false` if no attempt has sent a byte of the request. */
  readonly wasSent: boolean;
}

/** The end of a call. */
export type Result<T> = (Success<T> | Failed) & {
  /** Whether any failed attempt may have taken effect, or may yet. */
  readonly isOpen: boolean;
  /** Whether any attempt took so long that a proxy may have left a copy at another node. */
  readonly wasSlow: boolean;
};

/** The attempts of one call. */
export class Exchange<T> {
  readonly #router: Router;
  readonly #call: Call<T>;
  readonly #deadline: number;
  readonly #tried: string[] = [];
  #failed: FailedAttempt[] = [];
  #answer: Outcome<T> | undefined;
  #wasSlow = false;
  /** It exists from the hedge on. Its abort cancels all attempts. */
  #race: AbortController | undefined;
  #background: Promise<void> | undefined;

  constructor(router: Router, call: Call<T>) {
    this.#router = router;
    this.#call = call;
    this.#deadline = now() + (call.timeoutMs ?? router.settings.timeoutMs);
  }

  /** Sends the call until it is answered, fails for good, runs out of retries or time, or is cancelled. */
  async run(): Promise<Result<T>> {
    const router = this.#router;
    const { key, targetOf, retries = router.settings.retries } = this.#call;
    router.hedges.countCall();
    let leader = key ? router.findLeader(key) : undefined;
    for (let retry = 0;; leader = undefined) {
      const failure = await this.#attemptAt(leader ?? router.choose(this.#tried), leader !== undefined);
      if (this.#mustEnd) break;
      if (!failure || (failure.failsOver && this.#hasUntried)) continue;
      // Added to the jittered delay, so that clients rejected together do not return together.
      const delayMs = backoffMs(retry, RETRY_DELAY_MS_MIN, RETRY_DELAY_MS_MAX) +
        Math.min(failure.details.retryAfterMs ?? 0, RETRY_AFTER_MS_MAX);
      if (!maySucceedLater(this.#failed) || retry++ >= retries || now() + delayMs >= this.#deadline) break;
      await sleep(delayMs, this.#signal);
      if (this.#mustEnd) break;
    }
    if (this.#background) await this.#background;
    this.#race?.abort();
    const [answer, failed, wasSlow] = [this.#answer, this.#failed, this.#wasSlow];
    const isOpen = this.#race !== undefined || failed.some(({ failure }) => failure.details.isOpen);
    if (answer && !(answer instanceof Failure)) {
      return { value: answer.value, response: answer.response, isOpen, wasSlow };
    }
    const wasSent = failed.some(({ failure }) => !failure.details.isUnsent);
    return { ...summarize(failed, targetOf?.(failed.at(-1)!.failure.details.problem)), isOpen, wasSlow, wasSent };
  }

  get #signal(): AbortSignal | undefined {
    return this.#race?.signal ?? this.#call.signal;
  }

  get #hasUntried(): boolean {
    return this.#tried.length < this.#router.settings.endpoints.length;
  }

  get #mustEnd(): boolean {
    const { firstSent } = this.#call;
    if (this.#answer || this.#signal?.aborted) return true;
    return now() >= this.#deadline || (firstSent !== undefined && !mayRepeat(firstSent));
  }

  /** Returns the failure of the attempt, or `undefined` if it has succeeded or gone into the background. */
  #attemptAt(endpoint: string, isLeader: boolean): Promise<Failure | undefined> {
    const { settings, hedges } = this.#router;
    const { lacksId, retries = settings.retries, attemptTimeoutMs = settings.attemptTimeoutMs } = this.#call;
    if (!this.#tried.includes(endpoint)) this.#tried.push(endpoint);
    // After a failure, half of the remaining time is kept for the endpoints that the call has yet to try.
    const share = this.#failed.length > 0 && this.#hasUntried ? 0.5 : 1;
    const timeoutMs = Math.min(attemptTimeoutMs, (this.#deadline - now()) * share);
    const [sentAt, { authorization }] = [moment(), settings.token];
    const connectMs = this.#hasUntried ? Math.min(timeoutMs, CONNECT_MS_MAX) : timeoutMs;
    return new Promise((resolve, reject) => {
      let silence: FailedAttempt | undefined;
      const onSilent = () => {
        const failure = Failure.unanswered("no response yet");
        this.#router.recordFailure(attempt, failure);
        const hasTarget = this.#hasUntried || (settings.endpoints.length === 1 && retries > 0);
        if (this.#race || lacksId || !hasTarget || !hedges.tryTake()) return;
        this.#failed.push(silence = { endpoint, failure });
        this.#race = childController(this.#call.signal);
        attempt.signal = this.#race.signal;
        this.#background = ended;
        resolve(undefined);
      };
      const [deadline, signal] = [this.#deadline, this.#signal];
      const attempt = { endpoint, timeoutMs, connectMs, deadline, signal, onSilent, database: settings.database };
      const finish = (outcome: Outcome<T>) => {
        this.#wasSlow ||= ageMs(sentAt) >= PROXY_PATIENCE_MS;
        if (silence && !this.#answer) this.#failed = this.#failed.filter((other) => other !== silence);
        this.#record(outcome, attempt, isLeader);
        resolve(outcome instanceof Failure ? outcome : undefined);
      };
      const ended = this.#send(attempt).then((outcome) => {
        const hasNewToken = refusesToken(outcome) && settings.token.renew(authorization) && !this.#mustEnd;
        return hasNewToken ? this.#send(attempt).then(finish, reject) : finish(outcome);
      }, reject);
    });
  }

  #record(outcome: Outcome<T>, peer: Peer, isLeader: boolean): void {
    if (this.#answer) {
      // Both attempts of a race may open a stream.
      if (!(outcome instanceof Failure)) outcome.response.stream?.close();
      return;
    }
    if (outcome instanceof Failure) this.#failed.push({ endpoint: peer.endpoint, failure: outcome });
    if (!(outcome instanceof Failure) || outcome.isFinal) {
      this.#answer = outcome;
      this.#router.recordAnswer(peer.endpoint, isLeader);
      this.#race?.abort();
    } else if (!this.#signal?.aborted) this.#router.recordFailure(peer, outcome);
  }

  #send(attempt: Attempt): Promise<Outcome<T>> {
    const mustProbe = needsProbe(this.#call) && !this.#router.probed.has(attempt.endpoint);
    return mustProbe ? this.#probeAndSend(attempt) : runAttempt(this.#router, this.#call, attempt);
  }

  async #probeAndSend(attempt: Attempt): Promise<Outcome<T>> {
    const probe = await runAttempt(this.#router, { ...PROBE, read: () => {} }, attempt);
    if (probe instanceof Failure) {
      const { isTransient, problem, status = problem?.status } = probe.details;
      // A proxy may refuse only the probe, whose path is no route.
      if (isTransient || status === undefined) return probe;
      if (problem?.code === "route_not_found") this.#router.probed.add(attempt.endpoint);
    }
    return await runAttempt(this.#router, this.#call, attempt);
  }
}

function refusesToken(outcome: Outcome<unknown>): boolean {
  return outcome instanceof Failure && [401, 403].includes(outcome.details.problem?.status ?? 0);
}
