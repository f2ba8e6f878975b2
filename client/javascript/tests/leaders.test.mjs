// Routing to the leaders of the shards and to the current endpoint, against mocks.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { join } from "node:path";
import { test } from "node:test";
import { setImmediate as nextTask } from "node:timers/promises";
import { Sharding } from "../dist/sharding.js";
import { eventually, open, problem, ROOT, startCluster, STUBBED } from "./support.mjs";

const shardOf = (key) => new Sharding(2, []).shardOf(key);
const KEYS = [0, 1].map((shard) => [..."klmnopq"].find((key) => shardOf(key) === shard));

/** A client of the nodes a, b and c, with a stopped clock. `leaders` has a letter for each shard. */
class Nodes {
  nowMs = 0;
  calls = "";
  lookups = "";
  failures = {};
  reports = {};
  clusters = { a: "main", b: "main", c: "main" };
  ready = true;

  constructor(t, leaders, names = "abc", options = {}) {
    t.mock.method(performance, "now", () => this.nowMs);
    this.leaders = leaders;
    const fetch = async (url, init) => await this.#respond(new URL(url), init);
    this.client = open(t, [...names].map((name) => `${name}.invalid:1`), { ...STUBBED, fetch, ...options });
  }

  #respond({ host: [node], pathname }, init) {
    if (pathname !== "/cluster") {
      this.calls += node;
      return this.failures[node]?.() ?? problem(404, "key_not_found");
    }
    this.lookups += node;
    const { ready, clusters: { [node]: cluster } } = this;
    const groups = [...this.leaders].map((leader, shard) => ({ shard, leader: leader.charCodeAt(), ready }));
    groups.unshift({ shard: null, leader: "a".charCodeAt(), ready });
    return this.reports[node]?.(init) ??
      Response.json({ cluster, node: node.charCodeAt(), groups, partitions: ["t/*/"] });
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
  assert.deepEqual([await nodes.trace(7), nodes.lookups], ["aaaaaaa", ""]);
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

test("calls find the leader in the reports of a real cluster", async (t) => {
  const endpoints = (await startCluster(t)).map(({ endpoint }) => endpoint);
  await eventually(async () => {
    const reports = await Promise.all(endpoints.map(async (one) => (await fetch(`http://${one}/cluster`)).json()));
    const leads = ({ node, groups }) => groups.some(({ shard, leader }) => shard === 0 && leader === node);
    const leader = endpoints[reports.findIndex(leads)];
    let host;
    const recording = (url, init) => {
      if (url.includes("/keys/")) host = new URL(url).host;
      return fetch(url, init);
    };
    const client = open(t, [...endpoints.filter((one) => one !== leader), leader ?? ""], { fetch: recording });
    for (let call = 0; call < 30; call++) await client.get(KEYS[0]);
    return host === leader;
  });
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
  test(`calls go to the current endpoint after ${name}`, async (t) => {
    const nodes = new Nodes(t, "b");
    await nodes.trace(8);
    [nodes.leaders, nodes.reports.b] = [leader, report];
    assert.equal(await nodes.trace(20), "b".repeat(20));
    nodes.nowMs += 5000;
    assert.equal(await nodes.trace(4), "baaa");
  });
}

const FAULTS = {
  "a broken connection": () => Promise.reject(new TypeError("the connection broke")),
  "a foreign response": () => new Response("", { status: 404 }),
  "not_ready": () => problem(503, "not_ready"),
  "shard_unavailable": () => problem(503, "shard_unavailable"),
  "overloaded": () => problem(503, "overloaded"),
  "outcome_unknown": () => problem(504, "outcome_unknown", { outcome: "unknown" }),
};
for (const [name, fault] of Object.entries(FAULTS)) {
  test(`a leader is forgotten after ${name}, until the next lookup`, async (t) => {
    const nodes = new Nodes(t, "b");
    await nodes.trace(8);
    nodes.failures.b = fault;
    assert.equal(await nodes.trace(3), "baaa");
    nodes.failures = {};
    nodes.nowMs += 5000;
    assert.match(await nodes.trace(8), /bbb$/);
  });

  test(`calls stay with the endpoint that has answered after ${name}`, async (t) => {
    const nodes = new Nodes(t, "d");
    nodes.failures = { a: fault, b: fault };
    assert.equal(await nodes.trace(2), "abcc");
    nodes.nowMs += 100_000;
    nodes.failures = {};
    assert.equal(await nodes.trace(2), "cc");
    nodes.failures = { c: fault };
    assert.equal(await nodes.trace(2), "caa");
  });
}

for (const code of ["overloaded", "not_ready", "shard_unavailable"]) {
  for (const leader of "abc") {
    test(`${code} at the leader ${leader} costs no retry`, async (t) => {
      const nodes = new Nodes(t, leader, "abc", { retries: 0 });
      await nodes.trace(8);
      nodes.failures[leader] = () => problem(503, code, { retry_after_ms: 5000 });
      assert.match(await nodes.trace(1), new RegExp(`^${leader}[^${leader}]$`));
    });
  }
}

test("the answer of a leader does not make it the current endpoint", async (t) => {
  const nodes = new Nodes(t, "b");
  assert.match(await nodes.trace(10), /bb$/);
  assert.equal(await nodes.trace(1, () => nodes.client.limits()), "a");
});

test("stale reads have a current endpoint of their own", async (t) => {
  const nodes = new Nodes(t, "d");
  nodes.failures.a = FAULTS.shard_unavailable;
  assert.equal(await nodes.trace(2), "abb");
  nodes.failures = {};
  assert.equal(await nodes.trace(2, () => nodes.client.stale().get("k")), "aa");
});

const DISTRUSTED = {
  "it has no majority": (nodes) => nodes.ready = false,
  "it is of another cluster": (nodes) => nodes.clusters.b = "standby",
  "the current endpoint has given no report": (nodes) => nodes.reports.a = () => problem(403, "forbidden"),
};
for (const [name, prepare] of Object.entries(DISTRUSTED)) {
  test(`a leader gets no call if ${name}`, async (t) => {
    const nodes = new Nodes(t, "b");
    prepare(nodes);
    assert.deepEqual([await nodes.trace(12), nodes.lookups], ["a".repeat(12), "abc"]);
  });
}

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
  nodes.reports.c = (init) => new Promise(() => signal = init.signal);
  assert.match(await nodes.trace(11), /bbb$/);
  await nodes.client.close();
  assert.ok(signal.aborted);
});
