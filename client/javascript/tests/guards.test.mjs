// The writes in the scope of a lock. `runtimes.test.mjs` also runs these tests in Deno.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { createServer } from "node:http";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { UnmetConditionError } from "trandb";
import { eventually, intercept, listen, start, suspender, textOf, times } from "./support.mjs";

const LONG = { ttl: 3600 };
const LOST = { name: "LeaseEndedError", code: "lock_lost" };

/** `lose` removes a lock unseen by its holder. `write` tells whether the calling task can write. */
async function startHolder(t, options) {
  const server = await start(t);
  const client = server.connect(options);
  const lose = (key = "lock") => server.client.delete(key);
  const write = () => client.put("k", "").then(() => "written", (error) => error.code);
  return { server, client, lose, write };
}

function gate() {
  let open;
  return Object.assign(new Promise((resolve) => open = resolve), { open });
}

test("each kind of write commits under a held lock, and is refused under a lost one", async (t) => {
  const { server, client, lose } = await startHolder(t);
  let runs = 0;
  const writes = [
    () => client.put("k", "1"),
    () => client.put("/fragile", "1", { ifVersion: null }),
    () => client.add("k"),
    () => client.max("k", 7),
    () => client.append("k", "0"),
    () => client.setTtl("k", 3600),
    () => client.persist("k"),
    () => client.deleteIfExists("k"),
    () => client.delete("k"),
    () => client.putMany({ a: "", b: "" }),
    () => client.deleteRange("a"),
    () => client.commit({ writes: [{ op: "put", key: "k", value: "" }] }, { id: crypto.randomUUID() }),
    () => client.queue("q").push(1),
    () => client.transaction(async (tx) => (runs++, await tx.get("k"), tx.put("k", "tx"))),
    () => ((tx) => (tx.put("k", "begun"), tx.commit()))(client.begin()),
  ];
  const key = "lock/é, =%";
  const work = async (lock) => {
    for (const write of writes) await write();
    await lose(key);
    await server.client.delete("/fragile");
    const before = await server.client.page();
    for (const write of writes) await assert.rejects(write(), LOST, String(write));
    assert.deepEqual([await client.page(), runs, lock.signal.aborted], [before, 2, true]);
    await client.getMany(["a", "b"]);
    await lock.release();
    await assert.rejects(client.put("k", ""), LOST);
    await server.client.put("other client", "");
  };
  await assert.rejects(client.withLock(key, work, LONG), { name: "LeaseEndedError", code: undefined });
  await client.put("after", "");
});

test("a refusal is still reported after a lost response", async (t) => {
  const { server, client, lose } = await startHolder(t);
  const lock = await client.lock("lock", LONG);
  await lose();
  for (const write of [() => client.put("k", ""), () => client.putMany({ a: "", b: "" })]) {
    server.inject("cut");
    await assert.rejects(write(), LOST);
  }
  assert.ok(lock.signal.aborted);
});

const ACQUISITIONS = {
  lock: (client) => client.lock("lock", LONG),
  tryLock: (client) => client.tryLock("lock", LONG).catch(() => null),
  campaign: (client) => client.election("lock").campaign("me", LONG),
  tryCampaign: (client) => client.election("lock").tryCampaign("me", LONG),
};

for (const [name, acquire] of Object.entries(ACQUISITIONS)) {
  test(`${name} guards the function that awaits it, but neither its caller nor its siblings`, async (t) => {
    const { client, lose, write } = await startHolder(t);
    const [lost, checked, released] = [gate(), gate(), gate()];
    const seen = {};
    const holder = async () => {
      const lock = await acquire(client);
      const straggler = released.then(write);
      await lose();
      seen.holder = await write();
      lost.open();
      await checked;
      await lock.release();
      released.open();
      Object.assign(seen, { straggler: await straggler, afterRelease: await write() });
    };
    const sibling = async () => (await lost, await write());
    const tasks = [sibling(), holder(), sibling()];
    await lost;
    Object.assign(seen, { caller: await write(), earlier: await tasks[0], later: await tasks[2] });
    checked.open();
    await tasks[1];
    const free = { caller: "written", earlier: "written", later: "written", afterRelease: "written" };
    assert.deepEqual(seen, { holder: "lock_lost", straggler: "lock_lost", ...free });
  });
}

test("a lock that is awaited late guards too, also beside other storages", async (t) => {
  const { client, lose, write } = await startHolder(t);
  const acquisition = client.lock("lock", LONG);
  await eventually(() => client.get("lock"));
  await sleep(50);
  await lose();
  new AsyncLocalStorage().run(1, () => {});
  assert.equal(await write(), "written");
  await acquisition;
  assert.equal(await write(), "lock_lost");
});

test("the handlers of an HTTP server do not share a lock", async (t) => {
  const { client, lose, write } = await startHolder(t);
  const handle = async (request, response) => {
    if (request.url === "/lock") await client.lock("lock", LONG);
    if (request.url === "/lock") await lose();
    response.end(await write());
  };
  const endpoint = await listen(t, createServer(handle));
  const ask = async (path) => await (await fetch(`http://${endpoint}${path}`)).text();
  assert.deepEqual(await Promise.all([ask("/lock"), ask("/")]), ["lock_lost", "written"]);
  assert.deepEqual(await times(4, () => ask("/")), Array(4).fill("written"));
});

test("nested locks all count, and only the lost one is marked", async (t) => {
  const { client, lose, write } = await startHolder(t);
  for (const key of ["outer", "inner"]) {
    const locks = [await client.lock("outer", LONG), await client.lock("inner", LONG)];
    await lose(key);
    assert.equal(await write(), "lock_lost");
    for (const lock of locks) {
      assert.deepEqual([lock.signal.aborted, await lock.renew()], [lock.key === key, lock.key !== key]);
    }
    for (const lock of locks.reverse()) assert.equal(await lock.release(), lock.key !== key);
    assert.equal(await write(), "written");
  }
});

test("an orderly release fails no write, and ends the guard for all tasks", async (t) => {
  const [arrived, resumed] = [gate(), gate()];
  const [options] = intercept(async ({ body }, send) => {
    if (body?.writes?.[0]?.key === "slow") arrived.open(), await resumed;
    return send();
  });
  const { client, write } = await startHolder(t, options);
  const lock = await client.lock("lock", LONG);
  const slow = client.put("slow", "");
  const during = arrived.then(() => sleep(100)).then(() => (resumed.open(), write()));
  const after = during.then(write);
  assert.equal(await lock.release(), true);
  await slow;
  assert.deepEqual([await during, await after], ["written", "written"]);
});

test("a listener that releases a lost lock leaves the holder guarded", async (t) => {
  const { client, lose, write } = await startHolder(t);
  const lock = await client.lock("lock", LONG);
  lock.signal.addEventListener("abort", () => void lock.release());
  await lose();
  suspender(t)(3600);
  assert.deepEqual([lock.signal.aborted, await write()], [true, "lock_lost"]);
});

test("a new acquisition replaces a lost lock, and closing a session leaves its locks", async (t) => {
  const { client, write } = await startHolder(t);
  const first = await client.election("lock").campaign("old", LONG);
  await client.put("lock", "new", { ifVersion: first.version });
  assert.equal(await write(), "lock_lost");
  await client.withLock("other", () => assert.rejects(client.delete("lock"), LOST), LONG);
  await first.release();
  await client.delete("lock");
  await client.lock("lock", LONG);
  await client.delete("lock");
  const session = await client.session(LONG);
  await client.election("lock").campaign("again", { session });
  assert.equal(await write(), "written");
  await session.close();
  assert.equal(await write(), "written");
});

test("guard: false and an explicit check work as without a guard", async (t) => {
  const { client, lose, write } = await startHolder(t);
  const unguarded = { ...LONG, guard: false };
  await client.election("lock").campaign("me", unguarded);
  await lose();
  assert.equal(await write(), "written");
  const work = async () => (await lose(), await client.put("k", "unguarded"));
  await assert.rejects(client.withLock("lock", work, unguarded), { name: "LeaseEndedError", code: undefined });
  const lock = await client.lock("lock", LONG);
  const checked = (value) => client.transaction((tx) => (tx.requireLock(lock), tx.append("k", value)));
  await checked(" held");
  await lose();
  await assert.rejects(checked(" lost"), UnmetConditionError);
  assert.equal(await textOf(client, "k"), "unguarded held");
});

test("workers that were started in the scope of a lost lock go on", async (t) => {
  const { server, client, lose } = await startHolder(t);
  const second = server.connect();
  await client.lock("lock", LONG);
  await lose();
  await second.queue("q").push(1);
  client.queue("q").work((tx, job) => tx.add("jobs", job));
  second.every("tick", 3600, () => client.add("ticks"));
  await eventually(async () => (await client.getMany(["jobs", "ticks"])).every(Boolean));
});
