// Generated from ../src by `just _javascript-client`. Do not edit.
// One request to one endpoint, within its time limits.
import { DATABASE_HEADER, WRONG_DATABASE } from "./database.js";
import { blameProxy } from "./proxy.js";
import { Failure } from "./response.js";
import { now, onAbort, startTimer } from "./time.js";
/** An attempt is *silent* if no byte of the response has arrived this long after its request was sent. */ const SILENCE_MS = 1000;
/** A larger request may spend a second in the buffers of the network, which looks like silence. */ const HEDGED_BYTES_MAX = 64 * 1024;
/** The speed that is assumed for the buffered part of a request. */ const BUFFERED_BYTES_PER_MS = 1000;
/** Ends within the limits of `attempt`, even if a custom `fetch` ignores its signal. Records the peer's address. */ export function runAttempt(network, query, attempt) {
  const { endpoint, timeoutMs, connectMs = timeoutMs, deadline, onSilent } = attempt;
  const { authorization } = network.settings.token;
  const { method, path, body = "", priority, isStreamed, isBackground } = query;
  const headers = query.headers ? {
    ...query.headers
  } : {};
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
  const onSent = (address)=>{
    isUnsent = false;
    attempt.address = address;
    silentAt = Math.max(silentAt, now() + SILENCE_MS);
  };
  const onProgress = ()=>{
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
    onProgress
  };
  const pending = network.transport.send(endpoint, request);
  return new Promise((resolve)=>{
    let cancelTimer = ()=>{};
    let detach = ()=>{};
    const end = (outcome)=>{
      cancelTimer();
      detach();
      resolve(outcome);
      // The body of a server's error was read, so its connection can be used again.
      if (outcome instanceof Failure && (isStreamed || !outcome.details.problem)) pending.cancel();
    };
    const giveUp = (message)=>end(Failure.unanswered(message, isUnsent));
    // One timer serves all limits, since each timer shows in the CPU time of a call.
    const checkLimits = (time)=>{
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
        if (!isUnsent) onSilent();
      }
      const dueAt = Math.min(standsStillAt, deadline, silentAt);
      // Fake timers may run ahead of the clock.
      cancelTimer = startTimer(Math.round(dueAt - time), ()=>checkLimits(Math.max(now(), dueAt)), isBackground);
      // `onSilent` may have replaced the signal.
      detach();
      if (attempt.signal) detach = onAbort(attempt.signal, ()=>giveUp("the call was cancelled"));
    };
    checkLimits(startedAt);
    interpret(query, pending.response, attempt).then(end, (error)=>end(Failure.ofNetwork(error, isUnsent)));
  });
}
/** Rejects only if no response arrives. */ async function interpret(query, pending, attempt) {
  const response = await pending;
  // A concurrent call may have learned another database since this attempt began.
  if (attempt.database?.learn(response) === false && !query.mayWrite) return Failure.ofProblem(WRONG_DATABASE);
  query.onResponse?.(response);
  if (response.status < 200 || response.status > 299) {
    const failure = Failure.ofResponse(response, query.method, query.convertProblem);
    return blameProxy(query, failure) ?? failure;
  }
  try {
    return {
      value: await query.read(response, attempt),
      response
    };
  } catch (error) {
    if (error instanceof Failure) return error;
    if (response.mayBeCut && error instanceof SyntaxError) return Failure.unanswered("the response was cut off");
    return Failure.invalid("is not valid for this request", error);
  }
}
