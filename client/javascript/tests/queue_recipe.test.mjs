// The manual's queue, with bad jobs, dead workers and outages.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ConflictError } from "trandb";
import { codeBlocks, collect, eventually, open, runModule, start, startProxy, times } from "./support.mjs";

const [PROGRAM] = await codeBlocks("docs/building/recipes/queues.md");
const { push, runNext, work } = await import(`data:text/javascript,${encodeURIComponent(PROGRAM)}`);

/** Fails for a job that is not a number, after a write. */
function countJob(tx, job) {
  tx.add(`done/${job}`);
  BigInt(job);
}

function values(client, prefix) {
  return collect(client.entries(prefix), ({ text }) => text);
}

function contents(client) {
  return collect(client.entries(""), ({ key, text }) => `${key}=${text}`);
}

/** Starts a server, and collects the workers' log. */
async function startQuietly(t, options) {
  const log = t.mock.method(console, "error", () => {}).mock;
  const server = await start(t, options);
  return { server, client: server.client, log };
}

test("good jobs are done once behind bad jobs", async (t) => {
  const { server, client } = await startQuietly(t, { faults: "unknown=8%,cut=8%,delay=10%:10ms,seed=3" });
  await times(8, () => push(client, "bad"));
  await times(32, (job) => push(client, `${job}`));
  const controller = new AbortController();
  const workers = times(8, () => work(server.connect(), countJob, controller.signal));
  await eventually(async () => await client.count("done/") >= 32);
  controller.abort();
  await workers;
  assert.deepEqual(await values(client, "done/"), Array(32).fill("1"));
  assert.deepEqual(
    [...await values(client, "queue/job/"), ...await values(client, "queue/dead/")],
    Array(8).fill("bad"),
  );
});

test("a push commits with its transaction", async (t) => {
  const { client } = await start(t);
  const order = (job) =>
    client.transaction((tx) => {
      push(tx, job);
      countJob(tx, job);
    });
  await assert.rejects(order("bad"), SyntaxError);
  await order("1");
  assert.match((await contents(client)).join(" "), /^done\/1=1 queue\/job\/\d{13}\/[-0-9a-f]{36}=1$/);
});

test("a bad job backs off and becomes a dead letter", async (t) => {
  const { client } = await startQuietly(t);
  await client.put("queue/job/0/id", "bad");
  for (let attempt = 1; attempt < 10; attempt++) {
    const beganMs = Date.now();
    assert.ok(await runNext(client, countJob));
    const [{ key }] = await collect(client.keys("queue/job/"));
    assert.ok(Number(key.split("/")[2]) >= beganMs + 1000 * 2 ** attempt, key);
    if (attempt === 9) assert.equal(await runNext(client, countJob), false);
    await client.commit({ writes: [{ op: "delete", key }, { op: "put", key: "queue/job/0/id", value: "bad" }] });
  }
  assert.ok(await runNext(client, countJob));
  assert.deepEqual(await contents(client), ["queue/dead/id=bad"]);
});

test("a job that kills its worker becomes a dead letter", async (t) => {
  const { client, url } = await start(t);
  await client.putMany({ "queue/job/0/id": "1", "queue/attempts/id": "9" });
  const worker = `import { Client } from "trandb"; await work(new Client("${url}"), () => process.exit(7));`;
  await assert.rejects(runModule(PROGRAM + worker), { code: 7 });
  await client.delete("queue/lock/id"); // Stands in for its expiry.
  assert.ok(await runNext(client, countJob));
  assert.deepEqual(await contents(client), ["queue/dead/id=1"]);
});

test("a long job keeps its lock and delays no other", async (t) => {
  const server = await start(t);
  const rival = server.client;
  await rival.putMany({ "queue/job/0/a": "1", "queue/job/0/b": "2" });
  await runNext(server.connect(), async (tx, job) => {
    await eventually(async () => (await rival.stat("queue/lock/a")).ttl < 10);
    await eventually(async () => (await rival.stat("queue/lock/a")).ttl === 10);
    assert.deepEqual([await runNext(rival, countJob), await runNext(rival, countJob)], [true, false]);
    countJob(tx, job);
  });
  assert.deepEqual(await contents(rival), ["done/1=1", "done/2=1"]);
});

test("a job with two workers is done once", async (t) => {
  const { server, client: rival } = await startQuietly(t);
  await rival.put("queue/job/0/id", "1");
  const loseLock = async (tx, job) => {
    await rival.delete("queue/lock/id");
    assert.ok(await runNext(rival, countJob));
    countJob(tx, job);
  };
  await assert.rejects(runNext(server.connect(), loseLock), ConflictError);
  assert.deepEqual(await contents(rival), ["done/1=1"]);
});

test("a worker outlasts an outage, and ends with its client", async (t) => {
  const { server, client: rival, log } = await startQuietly(t);
  await rival.putMany({ "queue/job/0/a": "1", "queue/job/0/b": "2" });
  const proxy = await startProxy(t, server.url);
  const client = open(t, proxy.endpoint, { retries: 0 });
  const runs = [];
  const worker = work(client, (tx, job) => {
    if (runs.push(job) === 1) proxy.setDown(true);
    countJob(tx, job);
  });
  await eventually(() => log.callCount() >= 3);
  proxy.setDown(false);
  await eventually(async () => await rival.count("queue/") === 0);
  await client.close();
  await worker;
  assert.deepEqual([runs.sort(), await contents(rival)], [["1", "1", "2"], ["done/1=1", "done/2=1"]]);
});
