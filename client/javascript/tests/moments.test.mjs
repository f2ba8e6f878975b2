// Loops over several pages, and their snapshots.

import assert from "node:assert/strict";
import process from "node:process";
import { test } from "node:test";
import { collect, eventually, intercept, PATIENT, problem, putAll, run, start } from "./support.mjs";

const KEYS = ["a", "b", "c", "d", "e"];
const PAGES = { pageSize: 2 };
const keysOf = (items) => collect(items, ({ key }) => key);

async function startWithKeys(t, handle) {
  const [options, requests] = intercept(handle);
  const server = await start(t);
  await putAll(server.client, KEYS);
  const openSnapshots = async () => (await (await fetch(`${server.url}/snapshots`)).json()).snapshots;
  return { server, client: server.connect(options), requests, openSnapshots };
}

for (const name of ["keys", "entries"]) {
  test(`a loop over ${name} reads one moment, unless it opts out`, async (t) => {
    const { client, openSnapshots } = await startWithKeys(t);
    for (const [consistent, expected] of [[undefined, "abcde"], [true, "abcde"], [false, "abcdz"]]) {
      let seen = "";
      for await (const { key } of client[name]("", { ...PAGES, consistent })) {
        seen += key;
        await client.transaction((tx) => (tx.delete("e"), tx.put("z", "")));
        if (key === "a") assert.equal((await openSnapshots()).length, consistent === false ? 0 : 1);
      }
      assert.deepEqual([seen, await openSnapshots()], [expected, []]);
      await client.transaction((tx) => (tx.delete("z"), tx.put("e", "")));
    }
  });
}

test("a snapshot ends with its loop, however that ends", async (t) => {
  const { client, openSnapshots } = await startWithKeys(t);
  for await (const _ of client.keys("", PAGES)) break;
  await assert.rejects(collect(client.keys("", PAGES), assert.fail));
  const controller = new AbortController();
  const cancelled = client.keys("", { ...PAGES, signal: controller.signal });
  await assert.rejects(collect(cancelled, () => controller.abort()), { name: "AbortError" });
  assert.deepEqual(await keysOf(client.keys("", { ...PAGES, limit: 3, reverse: true })), ["e", "d", "c"]);
  assert.deepEqual(await openSnapshots(), []);
  const unfinished = client.keys("", PAGES);
  await unfinished.next();
  await client.close();
  assert.deepEqual(await openSnapshots(), []);
  await assert.rejects(keysOf(unfinished), { code: "client_closed" });
});

test("a failed close does not fail the loop", async (t) => {
  const { client } = await startWithKeys(
    t,
    ({ init }, send) => init.method === "DELETE" ? problem(403, "forbidden") : send(),
  );
  assert.deepEqual(await keysOf(client.keys("", PAGES)), KEYS);
});

test("a loop that has lost its moment fails", async (t) => {
  const { client, openSnapshots } = await startWithKeys(t);
  const loop = client.entries("", PAGES);
  await loop.next();
  await client.snapshotById((await openSnapshots())[0].snapshot).close();
  const message = /pass \{ consistent: false \}/;
  await assert.rejects(keysOf(loop), { name: "UnavailableError", reason: "snapshot_ended", message });
});

test("a limit within one page opens no snapshot, unless the page ends early", async (t) => {
  const { client, requests } = await startWithKeys(t);
  assert.deepEqual(await keysOf(client.entries("", { limit: 2 })), ["a", "b"]);
  assert.deepEqual(await keysOf(client.entries()), KEYS);
  assert.equal(requests.length, 2);
  for (const key of KEYS) await client.put(key, new Uint8Array(4_000_000));
  assert.notEqual((await client.page("", { limit: 5 })).next, null);
  const seen = [];
  for await (const { key } of client.entries("", { limit: 5 })) {
    seen.push(key);
    await client.delete("e");
  }
  assert.deepEqual(seen, KEYS);
});

test("a queue opens no snapshot", async (t) => {
  const server = await start(t);
  const queries = [];
  const client = server.connect({ fetch: (url, init) => (queries.push(url), fetch(url, init)) });
  const queue = client.queue("q");
  await Promise.all([queue.push(1), queue.push(2, { delayMs: 1e6 }), queue.push(3, { delayMs: 1e6 })]);
  queue.work((_tx, _job) => {});
  await eventually(async () => await queue.count() === 2 && queries.some((url) => url.includes("/keys?")));
  await collect(queue.deadLetters());
  const isPlain = (url) => !/hold=/.test(url) && (!/\/(keys|count)\?/.test(url) || /consistent=false/.test(url));
  assert.deepEqual(queries.filter((url) => !isPlain(url)), []);
});

test("a slow loop renews its snapshot, a dropped loop closes it, and neither keeps the process alive", async (t) => {
  const { server } = await startWithKeys(t);
  const program = `
    import { Client } from "trandb";
    const { setTimeout } = globalThis;
    globalThis.setTimeout = (callback, ms) => setTimeout(callback, ms === 7500 ? 10 : ms);
    const seen = [];
    const record = (url, init) => fetch(url, init).then((response) => {
      if (url.includes("/snapshots/")) seen.push(init.method + response.status);
      return response;
    });
    const client = new Client("${server.url}", { ...${JSON.stringify(PATIENT)}, fetch: record });
    const until = async (holds) => { while (!holds()) await new Promise((next) => (gc(), setTimeout(next, 10))); };
    for await (const _ of client.keys("", { pageSize: 2 })) await until(() => seen.length >= 3);
    console.log(seen.slice(0, 3).join(), seen.splice(0).includes("DELETE204"));
    await client.keys("", { pageSize: 2 }).next();
    await until(() => seen.includes("DELETE204"));
    globalThis.setTimeout = setTimeout;
    await (globalThis.kept = client.keys("", { pageSize: 2 })).next();`;
  const output = await run(process.execPath, ["--expose-gc", "--input-type=module", "--eval", program]);
  assert.equal(output, "POST204,POST204,POST204 true\n");
});
