// Routing to the leaders of the shards, against mocks.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { join } from "node:path";
import { test } from "node:test";
import { setImmediate as nextTask } from "node:timers/promises";
import { Sharding } from "../dist/sharding.js";
import { open, problem, ROOT } from "./support.mjs";

const shardOf = (key) => new Sharding(2, []).shardOf(key);
const KEYS = [0, 1].map((shard) => [..."klmnopq"].find((key) => shardOf(key) === shard));

/** A client of the nodes a, b and c, with a stopped clock. `leaders` has a letter for each shard. */
class Nodes {
  nowMs = 0;
  calls = "";
  lookups = "";
  failures = {};
  reports = {};

  constructor(t, leaders, names = "abc", options = {}) {
    t.mock.method(performance, "now", () => this.nowMs);
    this.leaders = leaders;
    const fetch = async (url, init) => await this.#respond(new URL(url), init);
    this.client = open(t, [...names].map((name) => `${name}.invalid:1`), { fetch, ...options });
  }

  #respond({ host: [node], pathname }, init) {
    if (pathname !== "/cluster") {
      this.calls += node;
      return this.failures[node]?.() ?? problem(404, "key_not_found");
    }
    this.lookups += node;
    const groups = [...this.leaders].map((leader, shard) => ({ shard, leader: leader.charCodeAt() }));
    groups.unshift({ shard: null, leader: "a".charCodeAt() });
    return this.reports[node]?.(init) ?? Response.json({ node: node.charCodeAt(), groups, partitions: ["t/*/"] });
  }

  /** Returns the nodes that `count` calls have reached. */
  async trace(count, call = () => this.client.get(KEYS[0])) {
    this.calls = "";
    while (count-- > 0) {
      await call().catch((error) => assert.equal(error.code, "key_not_found"));
      await nextTask();
    }
    return this.calls;
  }
}

test("shards are those of the server", async () => {
  for (const { partitions, key, shard } of JSON.parse(await readFile(join(ROOT, "client/cases/shards.json")))) {
    assert.equal(new Sharding(65_535, partitions).shardOf(key), shard, key);
  }
  assert.deepEqual([1, 2].map((count) => new Sharding(count, []).shardOf("k".repeat(241))), [0, undefined]);
});

test("calls go to the leader of their home", async (t) => {
  const nodes = new Nodes(t, "bc");
  const [{ client }, [atB, atC]] = [nodes, KEYS];
  assert.deepEqual([await nodes.trace(7), nodes.lookups], ["abcabca", ""]);
  await nodes.trace(1);
  const checks = [{ key: atB, exists: false }];
  const cases = [
    [() => client.get(atB), "b"],
    [() => client.put(atC, ""), "c"],
    [() => client.getMany([atC, atB]), "c"],
    [() => client.commit({ checks, reads: [{ key: atC }] }), "b"],
    [() => client.commit({ checks, writes: [{ op: "delete", key: atC }] }), "c"],
    ...[..."uvwxyz"].map((name) => [() => client.count(`t/7/${name}`), "bc"[shardOf("t/7/")]]),
    [() => client.stale().get(atB), "a"],
  ];
  for (const [call, node] of cases) assert.equal(await nodes.trace(10, call), node.repeat(10), String(call));
  assert.equal(nodes.lookups, "abc");
});

test("one endpoint needs no lookup", async (t) => {
  const nodes = new Nodes(t, "b", "a");
  assert.deepEqual([await nodes.trace(20), nodes.lookups], ["a".repeat(20), ""]);
});

const REPORTS = [
  ["an unlisted leader", "d"],
  ["a refused lookup", "b", () => problem(403, "forbidden")],
  ["an invalid report", "b", () => Response.json({})],
];
for (const [name, leader, report] of REPORTS) {
  test(`calls take turns after ${name}`, async (t) => {
    const nodes = new Nodes(t, "b");
    await nodes.trace(8);
    [nodes.leaders, nodes.reports.b] = [leader, report];
    assert.equal(await nodes.trace(20), "b".repeat(20));
    nodes.nowMs += 5000;
    assert.equal(await nodes.trace(4), "bcab");
  });
}

for (const code of ["a broken connection", "not_ready", "shard_unavailable"]) {
  test(`a leader is avoided after ${code}, although it reports its shards`, async (t) => {
    const nodes = new Nodes(t, "b");
    await nodes.trace(8);
    nodes.failures.b = () => code.includes("_") ? problem(503, code) : Promise.reject(new TypeError(code));
    assert.equal(await nodes.trace(3), "bcac");
    nodes.nowMs += 5000;
    assert.doesNotMatch(await nodes.trace(12), /b/);
    nodes.failures = {};
    nodes.nowMs += 30_000;
    assert.match(await nodes.trace(8), /bbb$/);
  });
}

for (const code of ["overloaded", "not_ready", "shard_unavailable"]) {
  for (const leader of "abc") {
    test(`${code} at the leader ${leader} costs no retry`, async (t) => {
      const nodes = new Nodes(t, leader, "abc", { retries: 0 });
      await nodes.trace(8);
      nodes.failures[leader] = () => problem(503, code, { retry_after_ms: 5000 });
      assert.match(await nodes.trace(1), new RegExp(`^${leader}[^${leader}]$`));
      nodes.failures = {};
      assert.notEqual(await nodes.trace(3), leader.repeat(3));
    });
  }
}

test("a leader without an outcome is forgotten", async (t) => {
  const nodes = new Nodes(t, "b");
  await nodes.trace(8);
  nodes.failures.b = () => problem(504, "outcome_unknown", { outcome: "unknown" });
  assert.equal(await nodes.trace(2), "bca");
});

for (const silenceMs of [100, 499, 500, 2000, 5500]) {
  test(`a silent leader gets calls for half a second: ${silenceMs} ms`, async (t) => {
    const [nodes, controller] = [new Nodes(t, "b"), new AbortController()];
    await nodes.trace(16);
    nodes.failures.b = () => new Promise(() => {});
    const hung = nodes.client.get("k", { signal: controller.signal });
    await nextTask();
    nodes.failures = {};
    nodes.nowMs += silenceMs;
    const calls = await nodes.trace(5);
    controller.abort();
    await assert.rejects(hung);
    // A lookup does not end the silence, but an answer in the leader's regular turn does.
    assert.equal(calls, silenceMs < 500 ? "bbbbb" : "cabbb");
  });
}

test("a leader expires without answers", async (t) => {
  const nodes = new Nodes(t, "b");
  await nodes.trace(8);
  for (const [pauseMs, node] of [[5000, "b"], [5000, "b"], [6000, "c"]]) {
    nodes.nowMs += pauseMs;
    assert.equal(await nodes.trace(1), node);
  }
});

test("a pending lookup does not keep Node alive", { skip: "Deno" in globalThis }, async (t) => {
  let onLookup;
  const lookedUp = new Promise((resolve) => onLookup = resolve);
  const server = createServer(async ({ url, socket }, response) => {
    socket.unref();
    if (url.endsWith("/cluster")) return onLookup();
    const missing = problem(404, "key_not_found");
    response.writeHead(404, Object.fromEntries(missing.headers)).end(await missing.text());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  const listActive = () => process.getActiveResourcesInfo().filter((name) => /Timeout|TCPSocket/.test(name));
  const before = listActive();
  const client = open(t, ["a", "b"].map((path) => `http://127.0.0.1:${server.address().port}/${path}/`));
  for (let count = 0; count < 10; count++) await client.get("k");
  await lookedUp;
  await nextTask();
  assert.deepEqual(listActive(), before);
});

test("a silent endpoint delays no other lookup, and close ends its own", async (t) => {
  const nodes = new Nodes(t, "b");
  let signal;
  nodes.reports.a = (init) => new Promise(() => signal = init.signal);
  assert.match(await nodes.trace(11), /bbb$/);
  await nodes.client.close();
  assert.ok(signal.aborted);
});
