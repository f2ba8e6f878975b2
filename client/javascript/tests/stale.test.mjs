// Stale reads, against mocks and real servers.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { InvalidArgumentError } from "trandb";
import {
  collect,
  eventually,
  isReady,
  open,
  PATIENCE_MS,
  problem,
  putAll,
  start,
  startCluster,
  times,
} from "./support.mjs";

const KEYS = ["d/a", "d/b", "d/e/f"];

const missing = (age) => problem(404, "key_not_found", {}, age && { "trandb-stale": age });
const valuesOf = (results) => results.map(({ value }) => value);

/** Returns a client of three nodes whose responses come from `respond(url)`, and the list of those URLs. */
function mock(t, respond, options) {
  const urls = [];
  const fetch = async (url) => {
    urls.push(new URL(url));
    return await respond(urls.at(-1));
  };
  return [open(t, "a.invalid:1,b.invalid:1,c.invalid:1", { fetch, retries: 0, ...options }), urls];
}

async function readAll(reader) {
  const results = await Promise.all([
    ...["get", "getValue", "getJson", "stat"].flatMap((name) => [reader[name]("d/a"), reader[name]("/missing")]),
    ...["keyPage", "page", "count"].flatMap((name) => [reader[name](), reader[name]("d/e/")]),
    reader.getMany(["d/b", "missing", "d/a", "d/b"]),
    reader.folderPage("d/", "/"),
  ]);
  const keys = await collect(reader.keys("", { pageSize: 2 }));
  return [...results, ...keys, ...await collect(reader.entries("d/", { reverse: true, limit: 2, pageSize: 1 }))];
}

test("a missing key has an age", async (t) => {
  for (const [header, age] of [["0", 0], ["1500", 1500], ["unknown", null], [undefined, null]]) {
    const [client] = mock(t, () => missing(header));
    for (const name of ["get", "stat"]) assert.deepEqual(await client.stale()[name]("k"), { value: null, age });
  }
});

test("the maximum age is rounded down", async (t) => {
  for (const [maxAgeMs, sent] of [[0, 0], [1.9, 1], [1e300, Number.MAX_SAFE_INTEGER]]) {
    const [client, urls] = mock(t, () => missing("0"));
    await client.stale({ maxAgeMs }).get("k?");
    await client.get("k");
    assert.deepEqual(urls.map(({ search }) => search), [`?stale=true&max_age_ms=${sent}`, ""]);
  }
});

test("invalid options are refused before anything is sent", async (t) => {
  const [client, urls] = mock(t, () => missing("0"));
  const ages = [-0.1, NaN, Infinity, "1", null, undefined].map((maxAgeMs) => ({ maxAgeMs }));
  for (const options of [...ages, 5, { maxAge: 5 }]) assert.throws(() => client.stale(options), InvalidArgumentError);
  for (const [name, ...args] of [["count", ""], ["keyPage", ""], ["folderPage", "", "/"]]) {
    await assert.rejects(client.stale()[name](...args, { consistent: true }), InvalidArgumentError);
  }
  assert.deepEqual(urls, []);
});

test("several requests report the largest age", async (t) => {
  const keys = await times(20, (index) => String(index).padStart(1000, "0"));
  for (const [middle, age] of [["9000", 9000], ["unknown", null]]) {
    const ages = ["1", middle, "2"];
    const [client] = mock(t, ({ searchParams }) => {
      const values = searchParams.getAll("key").map((key) => ({ key, version: null }));
      return Response.json({ values }, { headers: { "trandb-stale": ages.pop() } });
    });
    assert.deepEqual(await client.stale().getMany(keys), { value: keys.map(() => null), age });
    assert.deepEqual(ages, []);
  }
});

test("a read moves on without a delay", async (t) => {
  for (const [name, reason] of [["get", "too_stale"], ["get", "no_replica"], ["stat", "too_stale"]]) {
    const [client] = mock(t, ({ hostname }) => {
      if (hostname === "b.invalid") throw new TypeError("the connection broke");
      return hostname === "a.invalid" ? problem(503, "shard_unavailable", { reason }) : missing("7");
    });
    assert.equal((await client.stale({ maxAgeMs: 10 })[name]("k")).age, 7);
  }
});

test("reads stay with the first node that answers", async (t) => {
  const [client, urls] = mock(t, ({ hostname }) => {
    if (hostname === "a.invalid") throw new TypeError("the connection broke");
    return missing("0");
  });
  for (let read = 0; read < 3; read++) await client.stale().get("k");
  assert.equal(urls.map(({ hostname }) => hostname[0]).join(""), "abbb");
});

test("a read does not queue behind ordinary calls", { timeout: PATIENCE_MS }, async (t) => {
  let release;
  const held = new Promise((resolve) => release = resolve);
  const [client] = mock(t, ({ search }) => search ? missing("0") : held, { concurrency: 1 });
  const ordinary = client.get("k");
  await client.stale().get("k");
  release(missing());
  await ordinary;
  await client.close();
  await assert.rejects(client.stale().get("k"), { code: "client_closed" });
});

test("a single server is current", async (t) => {
  const { client } = await start(t);
  await putAll(client, KEYS, "1");
  const expected = (await readAll(client)).map((value) => ({ value, age: 0 }));
  assert.deepEqual(await readAll(client.stale({ maxAgeMs: 0 })), expected);
});

test("the last node of a cluster serves reads", async (t) => {
  const nodes = await startCluster(t);
  const endpoints = nodes.map(({ endpoint }) => endpoint);
  const writer = open(t, endpoints);
  await putAll(writer, KEYS, "1");
  const expected = await readAll(writer);
  await writer.close();
  const survivor = open(t, endpoints[2], { retries: 0 });
  await eventually(async () => isDeepStrictEqual(valuesOf(await readAll(survivor.stale())), expected));

  await times(2, (index) => nodes[index].kill());
  await eventually(async () => !await isReady(endpoints[2]) && (await survivor.stale().get("d/a")).age > 2000);
  await assert.rejects(survivor.stale({ maxAgeMs: 1 }).get("d/a"), { name: "UnavailableError", reason: "too_stale" });
  const results = await readAll(open(t, endpoints, { retries: 0 }).stale({ maxAgeMs: 3_600_000 }));
  assert.deepEqual(valuesOf(results), expected);
  assert.ok(results.every(({ age }) => age > 0));
});
