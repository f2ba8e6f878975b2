import assert from "node:assert/strict";
import { createServer as createHttpServer } from "node:http";
import { createServer } from "node:net";
import { test } from "node:test";
import { ConflictError, newId, ResultLostError, UnavailableError, UnknownOutcomeError } from "trandb";
import {
  intercept,
  listen,
  loseResponse,
  open,
  problem,
  refusingEndpoint,
  start,
  STUBBED,
  suspender,
  textOf,
  times,
} from "./support.mjs";

const isWrite = ({ body }) => body?.id !== undefined;
const broken = () => Promise.reject(new TypeError("the connection broke"));

test("an id is a UUID of version 7", (t) => {
  let time = 0x0199c2f45d1e;
  t.mock.method(Date, "now", () => time);
  assert.match(newId(), /^0199c2f4-5d1e-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/);
  assert.notEqual(newId(), newId());
  for (time of [-1, NaN, 1.7e15]) assert.match(newId(), /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/);
});

test("a write happens once under each fault", async (t) => {
  const server = await start(t);
  const faults = ["outcome=unknown", "cut"].flatMap((f) => ["yes", "no", "later"].map((c) => `${f},committed=${c}`));
  let sum = 0n;
  for (const fault of [...faults, "503"]) {
    server.inject(fault);
    assert.equal(await server.client.add("n"), ++sum, fault);
  }
  server.inject("timeout");
  assert.equal(await server.connect({ attemptTimeoutMs: 1000 }).add("n"), ++sum);
  server.inject("cut");
  assert.equal(await textOf(server.client, "n"), String(sum));
});

test("a write fails over without a delay", async (t) => {
  const { url } = await start(t);
  const closing = await listen(t, createServer((socket) => socket.on("data", () => socket.destroy())));
  const [options, requests] = intercept((_, send) =>
    requests.length === 1 ? problem(504, "outcome_unknown", { outcome: "unknown" }) : send()
  );
  // Only a retry has a delay, and this client has no retries.
  const client = open(t, [...await times(2, () => refusingEndpoint(t)), closing, url], { ...options, retries: 0 });
  assert.equal(await client.add("n"), 1n);
  assert.deepEqual(requests.map(({ body }) => body.id), Array(4).fill(requests[0].body.id));
});

test("rivals count exactly under rates of faults", async (t) => {
  const server = await start(t, { faults: "unknown=10%,cut=10%,503=1%,conflict=10%,delay=10%:20ms,seed=7" });
  await times(4, async () => {
    const client = server.connect();
    for (let round = 0; round < 10; round++) {
      await client.add("added");
      await client.transaction(async (tx) => tx.put("put", `${((await tx.get("put"))?.integer ?? 0n) + 1n}`));
    }
  });
  assert.deepEqual((await server.client.getMany(["added", "put"])).map(({ text }) => text), ["40", "40"]);
});

test("the abort decides a write without a response", async (t) => {
  const server = await start(t, { client: { retries: 0 } });
  server.inject("outcome=unknown,committed=yes");
  assert.equal(await server.client.add("n"), 1n);

  let late;
  const [options] = intercept((request, send) => isWrite(request) ? (late = send, broken()) : send());
  await assert.rejects(server.connect(options).add("n"), { name: "UnavailableError", outcome: "not_committed" });
  assert.equal((await late({ signal: null })).status, 409);
  assert.equal(await textOf(server.client, "n"), "1");
});

test("an outcome that stays unknown has its id", async (t) => {
  const server = await start(t, { client: { retries: 1 } });
  const [options] = intercept((request, send) => isWrite(request) ? loseResponse(send) : broken());
  const client = server.connect(options);
  const error = await client.add("n").catch((error) => error);
  assert.ok(error instanceof UnknownOutcomeError);
  assert.deepEqual([error.outcome, error.retryable], ["unknown", false]);
  await assert.rejects(client.abort(error.id), UnknownOutcomeError);
  assert.equal(await server.client.outcome(error.id), "committed");
  assert.equal(await server.client.abort(error.id), "committed");
  assert.equal(await server.client.add("n", 1, { id: error.id }), 1n);
  await assert.rejects(server.client.add("n", 2, { id: error.id }), { code: "id_reused" });

  const id = newId();
  assert.equal(await server.client.outcome(id), null);
  assert.equal(await server.client.abort(id), "not_committed");
  await assert.rejects(server.client.add("n", 1, { id }), ConflictError);
});

test("a commit without its result is no failure to repeat", async (t) => {
  const server = await start(t, { client: { retries: 0 } });
  const [options] = intercept((request, send) => isWrite(request) ? loseResponse(send) : send());
  const client = server.connect(options);
  await assert.rejects(client.add("n"), (error) => error instanceof ResultLostError && error.outcome === "committed");
  assert.equal(await client.transaction((tx) => (tx.add("n"), "done")), "done");
  assert.equal(await textOf(client, "n"), "2");
  await client.delete("n");
  assert.equal(await client.get("n"), null);
});

test("a lost refusal keeps its code", async (t) => {
  const server = await start(t);
  await server.client.put("text", "a");
  server.inject("outcome=unknown");
  await assert.rejects(server.client.add("text"), { code: "not_an_integer" });
  server.inject("outcome=unknown");
  assert.equal(await server.client.setTtl("none", 5), false);
});

test("a write is neither repeated nor denied once its outcome may be forgotten", async (t) => {
  const server = await start(t);
  const [options, requests] = intercept((_, send) => {
    const later = Date.now() + 600_000;
    t.mock.method(Date, "now", () => later);
    return loseResponse(send);
  });
  await assert.rejects(server.connect(options).add("n"), UnknownOutcomeError);
  assert.equal(requests.length, 1);
});

test("the copies of a write end after five minutes, and the trust in its abort after nine", async (t) => {
  const server = await start(t, { client: { retries: 1 } });
  const suspend = suspender(t);
  let isDown = true;
  const [options, requests] = intercept((request, send) => {
    if (isWrite(request)) suspend(301);
    return isDown ? broken() : send();
  });
  const client = server.connect(options);
  const { id } = await client.add("n").catch((error) => error);
  isDown = false;
  await assert.rejects(client.add("n", 1, { id }), UnknownOutcomeError);
  assert.equal(requests.filter(isWrite).length, 1);
  assert.equal(await client.outcome(id), null);
  suspend(240);
  await assert.rejects(client.outcome(id), UnknownOutcomeError);
  await assert.rejects(client.abort(id), UnknownOutcomeError);
});

test("a port that fetch blocks leaves no doubt", async (t) => {
  const ofNode = new TypeError("fetch failed", { cause: new Error("bad port") });
  for (const error of [ofNode, new TypeError("Fetch failed: Requests to port 10080 are blocked")]) {
    const [options] = intercept(() => Promise.reject(error));
    await assert.rejects(open(t, "db.invalid:10080", { ...options, retries: 0 }).add("n"), UnavailableError);
  }
});

test("a refusal after an unseen copy does not deny the write", async (t) => {
  const server = await start(t, { client: { retries: 0 } });
  const [{ fetch }, requests] = intercept(async ({ init }, send) => {
    if (requests.length > 1) return send();
    await (await send()).arrayBuffer();
    return send({ headers: { ...init.headers, "trandb-test": "503" } });
  });
  assert.equal(await server.connect({ ...STUBBED, fetch }).add("n"), 1n);
});

test("a cancelled write has not happened, or succeeds", async (t) => {
  const server = await start(t);
  const reason = new Error("cancelled");
  await assert.rejects(server.client.add("n", 1, { signal: AbortSignal.abort(reason) }), reason);
  for (const arrives of [false, true]) {
    const controller = new AbortController();
    const [options] = intercept(async (_, send) => {
      if (controller.signal.aborted) return send();
      if (arrives) await (await send()).arrayBuffer();
      controller.abort(reason);
      return new Promise(() => {});
    });
    const result = await server.connect(options).add("n", 1, { signal: controller.signal }).catch((error) => error);
    assert.equal(result, arrives ? 1n : reason);
  }
  const signal = AbortSignal.timeout(50);
  const silent = open(t, await listen(t, createServer()));
  await assert.rejects(silent.get("n", { signal }), { name: "TimeoutError" });
});

test("calls fail over, and stay with the endpoint that responds", async (t) => {
  const { url } = await start(t);
  let gatewayRequests = 0;
  const gateway = createHttpServer((_, response) => (gatewayRequests++, response.writeHead(502).end("Bad Gateway")));
  const [refusing, silent] = [await refusingEndpoint(t), await listen(t, createServer())];
  const client = open(t, `${refusing}, ${silent}, ${await listen(t, gateway)}, ${url}`, { attemptTimeoutMs: 2000 });
  assert.equal(await client.add("n"), 1n);

  const steady = open(t, [await listen(t, createHttpServer(gateway.listeners("request")[0])), url]);
  const before = gatewayRequests;
  for (let round = 0; round < 3; round++) await steady.add("n");
  assert.equal(gatewayRequests, before + 1);
});

test("a refused connection leaves no doubt", async (t) => {
  const client = open(t, await refusingEndpoint(t), { retries: 1 });
  await assert.rejects(client.put("k", ""), { name: "UnavailableError", message: /ECONNREFUSED.*2 attempts/ });
});

test("the response of another server is no result", async (t) => {
  let status = 200;
  const endpoint = await listen(t, createHttpServer((_, response) => response.writeHead(status).end("<html>")));
  const client = open(t, endpoint, STUBBED);
  for (status of [200, 404]) {
    await assert.rejects(client.get("k"), { name: "TranDBError" });
    await assert.rejects(client.stat("k"), { name: "TranDBError" });
    await assert.rejects(client.watch(""), { name: "TranDBError" });
    await assert.rejects(client.put("k", ""), UnknownOutcomeError);
  }
});

test("calls beyond the concurrency wait, share one signal, and end before the client", async (t) => {
  const server = await start(t);
  const onWarning = t.mock.fn();
  process.once("warning", onWarning);
  let [active, most] = [0, 0];
  const [options] = intercept(async (request, send) => {
    if (!isWrite(request)) return send();
    most = Math.max(most, ++active);
    return await send().finally(() => active--);
  });
  const client = server.connect({ ...options, concurrency: 4 });
  const { signal } = new AbortController();
  const cancelled = new AbortController();
  const sums = times(40, () => client.add("n", 1, { signal }));
  const queued = assert.rejects(client.add("n", 100, { signal: cancelled.signal }), { name: "AbortError" });
  cancelled.abort();
  await client.close();
  assert.equal(await textOf(server.client, "n"), "40");
  assert.deepEqual([new Set(await sums).size, most, onWarning.mock.callCount()], [40, 4, 0]);
  await queued;
  await assert.rejects(client.get("n"), { code: "client_closed" });
});

test("an outage fails the waiting calls without sending each", async (t) => {
  const [options, requests] = intercept(() => new Promise(() => {}));
  const client = open(t, "db.invalid:1", {
    ...options,
    concurrency: 1,
    timeoutMs: 50,
    attemptTimeoutMs: 50,
    retries: 0,
  });
  await times(100, () => assert.rejects(client.get("k"), UnavailableError));
  assert.ok(requests.length <= 3, `${requests.length} requests`);
});

test("a repeat that fails does not deny the first call", async (t) => {
  const server = await start(t, { client: { retries: 0 } });
  const down = await refusingEndpoint(t);
  const [options, requests] = intercept((_, send) =>
    requests.length > 1 ? fetch(`http://${down}`) : loseResponse(send)
  );
  const client = server.connect(options);
  const { id } = await client.add("n").catch((error) => error);
  const unknown = { name: "UnknownOutcomeError", id };
  await assert.rejects(client.add("n", 1, { id }), unknown);
  await assert.rejects(client.add("n", 1, { id, signal: AbortSignal.abort() }), unknown);
  await assert.rejects(open(t, down, { retries: 0 }).add("n", 1, { id }), unknown);
  for (const [own, sum] of [[id, 1n], [newId(), 2n]]) {
    server.inject("503");
    await assert.rejects(server.client.add("n", 1, { id: own }), UnknownOutcomeError);
    assert.equal(await server.connect({ attemptTimeoutMs: 30_000 }).add("n", 1, { id: own }), sum);
  }
});

test("a repeat whose commit reads does not deny the first call", async (t) => {
  const { client } = await start(t);
  const commit = (client, id, most) => {
    const tx = client.begin();
    tx.add(id);
    tx.setTtl(id, 3600);
    tx.requireAtMost(id, most);
    return tx.commit({ id });
  };
  for (const [repeater, most] of [[client, 9], [client, 1], [open(t, await refusingEndpoint(t), { retries: 0 }), 9]]) {
    const id = newId();
    await commit(client, id, most);
    await assert.rejects(commit(repeater, id, most), { outcome: "unknown", id });
    assert.deepEqual([await client.abort(id), await textOf(client, id)], ["committed", "1"]);
  }
  await assert.rejects(commit(client, newId(), 0), { name: "UnmetConditionError" });
});
