import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, LeaseEndedError, UnavailableError, UnmetConditionError } from "trandb";
import {
  aborted,
  eventually,
  intercept,
  loseResponse,
  open,
  problem,
  refusingEndpoint,
  start,
  startProxy,
  suspender,
  textOf,
  times,
} from "./support.mjs";

/** No test lasts this long. */
const LONG = { ttl: 3600 };

test("a session names its partition", async (t) => {
  const [options, requests] = intercept();
  const { client } = await start(t, { client: options });
  await client.session({ ...LONG, partition: "tenant/7/" });
  assert.deepEqual(requests.at(-1).body, { ...LONG, partition: "tenant/7/" });
});

test("a session takes its keys with it", async (t) => {
  const server = await start(t);
  const { client } = server;
  const session = await client.session(LONG);
  await client.put("a", "", { session });
  await client.transaction((tx) => tx.put("b", "", { session: session.id }));
  const other = server.connect().sessionById(session.id);
  assert.deepEqual([other.ttl, await other.renew(), await client.count()], [3600, true, 2]);
  await other.close();
  assert.deepEqual([await client.count(), await session.renew()], [0, false]);
  assert.ok(session.signal.reason instanceof LeaseEndedError);
  await assert.rejects(client.put("a", "", { session }), { name: "ConflictError", reason: "session_ended" });
  await assert.rejects(client.lock("a", { session }), LeaseEndedError);
});

test("a renewal passes an overloaded node without a retry", async (t) => {
  const session = await (await start(t)).client.session(LONG);
  const answers = [problem(503, "overloaded"), problem(409, "conflict", { reason: "session_ended" })];
  const client = open(t, ["a.invalid:1", "b.invalid:1"], { fetch: () => Promise.resolve(answers.shift()), retries: 0 });
  assert.equal(await client.sessionById(session.id).renew(), false);
});

test("sessions and locks are renewed in the background, also after a failure", async (t) => {
  let [time, isDown, holder] = [0, false, "e1-1"];
  t.mock.method(performance, "now", () => time);
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const pass = async (seconds) => {
    for (let step = 0; step < seconds * 4; step++) {
      time += 250;
      t.mock.timers.tick(250);
      await new Promise(setImmediate);
    }
  };
  const written = new Set();
  const [options, requests] = intercept(({ path, body }) => {
    if (isDown) throw new TypeError("the connection broke");
    if (path === "/keys/a" || path === "/keys/b") {
      if (written.has(path.at(-1))) return new Response("", { headers: { etag: `"${holder}"` } });
      return problem(404, "key_not_found");
    }
    written.add(body?.writes?.[0].key);
    return Response.json({ session: "1e".padStart(32, "0"), outcome: "committed", versions: { a: holder, b: holder } });
  });
  const client = new Client("db.invalid:1", { ...options, retries: 0 });
  const session = await client.session();
  const [alone, underSession] = [await client.lock("a"), await client.lock("b", { session })];
  const signals = [session, alone, underSession].map(({ signal }) => signal);
  const lost = () => signals.map(({ aborted }) => aborted);
  await pass(65);
  assert.equal(requests.filter(({ path }) => path.endsWith("/renew")).length, 6);
  assert.equal(requests.filter(({ path }) => path === "/keys/a/ttl").length, 6);
  isDown = true;
  await pass(15);
  isDown = false;
  await pass(40);
  assert.deepEqual(lost(), [false, false, false]);
  holder = "e1-2";
  await pass(11);
  assert.deepEqual(lost(), [false, false, true]);
  isDown = true;
  await pass(30);
  assert.deepEqual(lost(), [true, true, true]);
});

test("a holder that is cut off gives up before its successor begins", async (t) => {
  const { client, url } = await start(t);
  const proxy = await startProxy(t, url);
  const holder = open(t, proxy.endpoint);
  const lock = await holder.lock("lock", { ttl: 2 });
  const session = await holder.session({ ttl: 2 });
  const { signal } = lock;
  proxy.setDown(true);
  const next = await client.lock("lock", LONG);
  assert.ok(lock.signal.aborted, "two holders");
  assert.ok(signal.reason instanceof LeaseEndedError && next.fencingToken > lock.fencingToken);
  await aborted(session.signal);
  proxy.setDown(false);
  await assert.rejects(holder.transaction((tx) => tx.requireLock(lock)), UnmetConditionError);
  assert.deepEqual([await lock.renew(), await lock.release(), await next.renew()], [false, false, true]);
});

test("rivals hold a lock one at a time, with growing tokens", async (t) => {
  const server = await start(t, { faults: "unknown=10%,cut=10%,seed=3" });
  const tokens = [];
  let holders = 0;
  await times(4, async (rival) => {
    const client = server.connect();
    const options = rival % 2 ? LONG : { session: await client.session(LONG) };
    for (let round = 0; round < 3; round++) {
      const lock = await client.lock("lock", options);
      assert.equal(++holders, 1);
      tokens.push(lock.fencingToken);
      assert.equal(await client.tryLock("lock"), null);
      holders--;
      assert.equal(await lock.release(), true);
    }
  });
  assert.equal(tokens.length, 12);
  assert.ok(tokens.every((token, index) => index === 0 || token > tokens[index - 1]));
});

test("a waiter polls without a watch, and leaves by its signal", async (t) => {
  const server = await start(t);
  const held = await server.client.lock("lock", LONG);
  const [options, requests] = intercept(({ path }, send) =>
    path === "/watch" ? new Response("", { status: 404 }) : send()
  );
  const client = server.connect(options);
  await assert.rejects(client.lock("lock", { signal: AbortSignal.timeout(100) }), { name: "TimeoutError" });
  requests.length = 0;
  const result = client.withLock("lock", (lock) => textOf(client, lock.key), { ...LONG, value: "me" });
  await eventually(() => requests.length > 3);
  await held.release();
  assert.deepEqual([await result, await client.get("lock")], ["me", null]);
  await assert.rejects(client.withLock("lock", () => Promise.reject(new RangeError())), RangeError);
  assert.equal(await client.get("lock"), null);
});

test("an election has one leader, which its observers follow", async (t) => {
  const server = await start(t);
  const [ada, bob] = [server.connect(), server.connect()];
  const observed = server.client.election("leader").observe();
  const observe = async (name) => {
    while (((await observed.next()).value?.text ?? null) !== name);
  };
  await observe(null);
  const session = await ada.session(LONG);
  const first = await ada.election("leader").campaign("ada", { session });
  await observe("ada");
  assert.equal(await bob.election("leader").tryCampaign("bob"), null);
  assert.equal((await bob.election("leader").leader()).fencingToken, first.fencingToken);
  const second = bob.election("leader").campaign("bob", LONG);
  await session.close();
  assert.ok(first.signal.aborted);
  assert.ok((await second).fencingToken > first.fencingToken);
  await observe("bob");
  await observed.return();
});

test("closing a client frees its locks and ends its waits", async (t) => {
  const server = await start(t);
  const client = server.connect();
  await server.client.lock("taken", LONG);
  const lock = await client.lock("a", LONG);
  await client.put("b", "", { session: await client.session(LONG) });
  await client.put("kept", "", { session: await client.session({ ...LONG, keepAlive: false }) });
  const waiting = assert.rejects(client.lock("taken"), { code: "client_closed" });
  await client.close();
  await waiting;
  assert.ok(lock.signal.aborted);
  assert.deepEqual((await server.client.keyPage()).keys.map(({ key }) => key), ["kept", "taken"]);
});

test("a block fails if its lock was lost, but not after its own release", async (t) => {
  const server = await start(t);
  const { client } = server;
  const suspend = suspender(t);
  await assert.rejects(client.withLock("lock", () => suspend(3600), LONG), /may have expired/);
  assert.equal(await client.withLock("lock", (lock) => lock.release(), LONG), true);
  const closed = server.connect();
  await assert.rejects(closed.withLock("lock", () => closed.close(), LONG), LeaseEndedError);
  const lock = await client.lock("lock", LONG);
  await client.delete("lock");
  await assert.rejects(lock[Symbol.asyncDispose](), LeaseEndedError);
  const { signal } = await client.lock("lock", LONG);
  suspend(3600);
  await aborted(signal);
});

test("the waiters of a client take a few requests each, in their order", async (t) => {
  const [options, requests] = intercept();
  const client = (await start(t)).connect(options);
  const order = [];
  await times(30, (index) => client.withLock("lock", () => order.push(index), LONG));
  assert.deepEqual(order, await times(30, (index) => index));
  assert.ok(requests.length <= 300, `${requests.length} requests`);
});

test("a waiter outlasts an outage, also one that hides its success", async (t) => {
  const server = await start(t);
  const held = await server.client.lock("lock", LONG);
  let [reads, failuresLeft, hasWritten] = [0, 0, false];
  const [options] = intercept(({ path, body }, send) => {
    if (path === "/keys/lock" && ++reads === 2) failuresLeft = 2;
    if (failuresLeft-- > 0) throw new TypeError("the connection broke");
    if (!body?.id || hasWritten) return send();
    [failuresLeft, hasWritten] = [3, true];
    return loseResponse(send);
  });
  const waiting = server.connect({ ...options, retries: 0 }).lock("lock", LONG);
  await eventually(() => reads >= 2);
  await held.release();
  assert.equal((await waiting).version, (await server.client.get("lock")).version);
});

test("waiters fail if no server has ever responded", async (t) => {
  const client = open(t, await refusingEndpoint(t), { retries: 0 });
  await times(3, () => assert.rejects(client.lock("lock"), UnavailableError));
});

for (const step of ["release", "acquisition"]) {
  test(`a failed ${step} leaves no lock under a living session`, async (t) => {
    const server = await start(t);
    let [failuresLeft, hasWritten] = [0, false];
    const [options] = intercept(({ body }, send) => {
      if (failuresLeft-- > 0) throw new TypeError("the connection broke");
      if (!body?.id || hasWritten) return send();
      [failuresLeft, hasWritten] = [3, true];
      return step === "release" ? send() : loseResponse(send);
    });
    const client = server.connect({ ...options, retries: 0 });
    const session = await client.session(LONG);
    await assert.rejects(client.tryLock("lock", { session }).then((lock) => lock.release()), { outcome: "unknown" });
    await eventually(async () => await server.client.get("lock") === null);
    assert.equal(await session.renew(), true);
  });
}

test("a lock that may have expired is not renewed", async (t) => {
  const { client } = await start(t);
  const locks = [await client.lock("a", LONG), await client.lock("b", { session: await client.session(LONG) })];
  suspender(t)(3600);
  for (const lock of locks) assert.deepEqual([lock.signal.aborted, await lock.renew()], [true, false]);
});

test("a block fails if its session was lost, but not after its own close", async (t) => {
  const { client } = await start(t);
  const [lost, late, closed, alive] = await times(4, () => client.session(LONG));
  const handedOn = await client.session({ ...LONG, keepAlive: false });
  await client.sessionById(lost.id).close();
  await assert.rejects(lost[Symbol.asyncDispose](), LeaseEndedError);
  await closed.close();
  await alive[Symbol.asyncDispose]();
  suspender(t)(3600);
  await assert.rejects(late[Symbol.asyncDispose](), /may have expired/);
  for (const session of [closed, handedOn]) await session[Symbol.asyncDispose]();
  for (const session of [late, alive, handedOn]) assert.equal(await session.renew(), false);
});

test("a client pauses after its release", async (t) => {
  const { client } = await start(t);
  let time = Math.ceil(performance.now());
  t.mock.method(performance, "now", () => time);
  const timers = t.mock.method(globalThis, "setTimeout").mock;
  for (const [heldMs, pauseMs] of [[370, 37], [5000, 100]]) {
    await client.withLock("lock", () => time += heldMs, LONG);
    timers.resetCalls();
    await client.withLock("lock", () => {}, LONG);
    assert.equal(timers.calls[0].arguments[1], pauseMs);
  }
});

test("a waiter skips its backoff by chance", async (t) => {
  const server = await start(t);
  const [time, chance] = [Math.ceil(performance.now()), 1 / 32];
  t.mock.method(performance, "now", () => time);
  t.mock.method(Math, "random", () => chance);
  const timers = t.mock.method(globalThis, "setTimeout").mock;
  let losses = 0;
  const [options] = intercept(async ({ path }, send) => {
    if (path !== "/keys/lock" || ++losses > 8) return send();
    return await server.client.withLock("lock", () => send(), LONG);
  });
  await server.connect(options).lock("lock", LONG);
  const backoffsMs = [7, 63, 511, 2000].map((limitMs) => chance * limitMs);
  assert.deepEqual(timers.calls.map((call) => call.arguments[1]).filter((ms) => backoffsMs.includes(ms)), []);
});

test("a campaign needs a value", async (t) => {
  const { client } = await start(t);
  const election = client.election("leader");
  await assert.rejects(election.campaign(undefined), /A value must be/);
  await assert.rejects(election.tryCampaign(undefined), /A value must be/);
  assert.equal(await election.leader(), null);
});
