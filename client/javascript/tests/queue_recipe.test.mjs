// The manual's queue, with bad jobs, dead workers and outages.

import assert from "node:assert/strict";
import { test } from "node:test";
import { codeBlocks, collect, eventually, open, runModule, start, startProxy, times } from "./support.mjs";

const [PROGRAM] = await codeBlocks("docs/building/recipes/queues.md");
const { push, runIfDue, work } = await import(`data:text/javascript,${encodeURIComponent(PROGRAM)}`);
const KEY = "queue/job/0/id";
const DUE = "0".repeat(13);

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

/** Stands in for the passing of time. */
async function makeDue(client) {
  await client.put(KEY, DUE + (await client.get(KEY)).text.slice(13));
}

async function run(client, handle) {
  await runIfDue(client, handle, await client.get(KEY));
}

/** Starts a server, and collects the workers' log. */
async function startQuietly(t, options) {
  const log = t.mock.method(console, "error", () => {}).mock;
  const server = await start(t, options);
  return { server, client: server.client, log };
}

test("good jobs are done once behind bad jobs", async (t) => {
  const { server, client } = await startQuietly(t, { faults: "unknown=8%,cut=8%,delay=10%:10ms,seed=3" });
  await client.put(KEY, "no job");
  await times(8, () => push(client, "bad"));
  await times(32, (job) => push(client, `${job}`));
  const controller = new AbortController();
  const workers = times(8, () => work(server.connect(), countJob, controller.signal));
  await eventually(async () => await client.count("done/") >= 32);
  controller.abort();
  await workers;
  assert.deepEqual(await values(client, "done/"), Array(32).fill("1"));
  const left = (await values(client, "queue/job/")).map((value) => value.slice(-3));
  assert.deepEqual(left, ["job", ...Array(8).fill("bad")]);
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
  assert.match((await contents(client)).join(" "), /^done\/1=1 queue\/job\/\d{13}\/[-0-9a-f]{36}=\d{13} 00 1$/);
});

test("a bad job backs off and becomes a dead letter", async (t) => {
  const { client } = await startQuietly(t);
  await client.put(KEY, `${DUE} 00 bad`);
  for (let attempt = 1; attempt <= 10; attempt++) {
    const beganMs = Date.now();
    await run(client, countJob);
    if (attempt === 10) await run(client, countJob); // It is not due.
    const { text } = await client.get(KEY);
    assert.ok(Number(text.slice(0, 13)) >= beganMs + 1000 * (10 + 2 ** attempt), text);
    assert.equal(text.slice(13), ` ${String(attempt).padStart(2, "0")} bad`);
    await makeDue(client);
  }
  await run(client, countJob);
  assert.deepEqual(await contents(client), ["queue/dead/0/id=bad"]);
});

test("a job that kills its worker becomes a dead letter", async (t) => {
  const { client, url } = await start(t);
  await client.put(KEY, `${DUE} 09 1`);
  const worker = `import { Client } from "trandb"; await work(new Client("${url}"), () => process.exit(7));`;
  await assert.rejects(runModule(PROGRAM + worker), { code: 7 });
  await makeDue(client);
  await run(client, countJob);
  assert.deepEqual(await contents(client), ["queue/dead/0/id=1"]);
});

test("a long job stays with its worker", async (t) => {
  const server = await start(t);
  const rival = server.client;
  await rival.put(KEY, `${DUE} 08 1`);
  const listed = await rival.get(KEY);
  await run(server.connect(), async (tx, job) => {
    const taken = (await rival.get(KEY)).text;
    await eventually(async () => (await rival.get(KEY)).text > taken);
    for (const entry of [listed, await rival.get(KEY)]) await runIfDue(rival, (tx) => tx.put("stolen", ""), entry);
    countJob(tx, job);
  });
  assert.deepEqual(await contents(rival), ["done/1=1"]);
});

test("a job with two workers is done once", async (t) => {
  const { server, client: rival } = await startQuietly(t);
  await rival.put(KEY, `${DUE} 00 1`);
  await run(server.connect(), async (tx, job) => {
    await makeDue(rival);
    await run(rival, countJob);
    countJob(tx, job);
  });
  assert.deepEqual(await contents(rival), ["done/1=1"]);
});

test("a worker outlasts an outage, and ends with its client", async (t) => {
  const { server, client: rival, log } = await startQuietly(t);
  await rival.putMany({ "queue/job/0/a": `${DUE} 00 1`, "queue/job/0/b": `${DUE} 00 2` });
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
