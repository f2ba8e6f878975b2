// Calls at silent nodes, against mocks and with a stopped clock.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "trandb";
import { problem, stopTime, STUBBED } from "./support.mjs";

const value = (text) => new Response(text, { headers: { etag: '"e1-1"' } });
const committed = () => Response.json({ outcome: "committed", versions: { k: "e1-1" } });

/** A client whose requests stay unanswered until the test calls their `respond`. */
class Nodes {
  requests = [];

  constructor(t, names, options) {
    this.step = stopTime(t);
    const fetch = (url, { signal, body }) =>
      new Promise((respond) => {
        const { host: [node], pathname: path } = new URL(url);
        if (path === "/cluster") return respond(problem(403, "forbidden"));
        this.requests.push({ node, path, signal, body: body && JSON.parse(body), respond });
      });
    const endpoints = [...names].map((name) => `${name}.invalid:1`);
    this.client = new Client(endpoints, { ...STUBBED, fetch, mayResend: false, retries: 0, ...options });
  }

  /** Returns the nodes of all requests so far. */
  async advance(ms) {
    await this.step(ms);
    await this.step(0);
    return this.requests.map(({ node }) => node).join("");
  }
}

for (const [winner, next] of [[0, "a"], [1, "b"]]) {
  for (const answer of ["the value", null]) {
    test(`a silent read is also sent to the next endpoint, and ${next} answers first with ${answer}`, async (t) => {
      const nodes = new Nodes(t, "abc");
      const call = nodes.client.get("k");
      assert.deepEqual([await nodes.advance(999), await nodes.advance(1)], ["a", "ab"]);
      nodes.requests[winner].respond(answer ? value(answer) : problem(404, "key_not_found"));
      assert.equal((await call)?.text ?? null, answer);
      assert.ok(nodes.requests[1 - winner].signal.aborted);
      void nodes.client.get("k");
      assert.equal(await nodes.advance(0), `ab${next}`);
    });
  }
}

test("a page that opens a snapshot has no hedge", async (t) => {
  const nodes = new Nodes(t, "ab");
  const first = nodes.client.keys("").next();
  assert.deepEqual([await nodes.advance(0), await nodes.advance(1000)], ["a", "a"]);
  nodes.requests[0].respond(Response.json({ keys: [], next: null, consistent: true }));
  assert.ok((await first).done);
});

test("with one endpoint a call has one hedge, and ends with its last attempt", async (t) => {
  const nodes = new Nodes(t, "a", { retries: 1, timeoutMs: 5000, attemptTimeoutMs: 4000 });
  const call = nodes.client.get("k").catch((error) => error);
  for (let second = 0; second < 5; second++) assert.equal(await nodes.advance(1000), "aa");
  assert.match((await call).message, /no response within 4000 ms.*after 2 attempts/);
});

test("a call has no hedge once it has tried all endpoints", async (t) => {
  const nodes = new Nodes(t, "ab");
  void nodes.client.get("k");
  await nodes.advance(0);
  nodes.requests[0].respond(problem(503, "not_ready"));
  assert.equal(await nodes.advance(2000), "ab");
});

for (const retries of [0, 5]) {
  test(`the late answer ends a call whose hedge has failed, with ${retries} retries`, async (t) => {
    const nodes = new Nodes(t, "ab", { retries });
    const call = nodes.client.get("k");
    await nodes.advance(1000);
    nodes.requests[1].respond(problem(503, "shard_unavailable", { retry_after_ms: 5000 }));
    await nodes.advance(2000);
    nodes.requests[0].respond(value("late"));
    assert.deepEqual([(await call).text, await nodes.advance(10_000)], ["late", "ab"]);
  });
}

test("a hedge has the id of its write, which is never acknowledged", async (t) => {
  const nodes = new Nodes(t, "ab");
  const call = nodes.client.put("k", "");
  await nodes.advance(1000);
  const [first, hedge] = nodes.requests;
  assert.equal(first.body.id, hedge.body.id);
  hedge.respond(committed());
  await call;
  assert.equal(await nodes.advance(60_000), "ab");
});

test("the refusal of a hedge does not deny the write", async (t) => {
  const nodes = new Nodes(t, "ab");
  const call = nodes.client.put("k", "");
  await nodes.advance(1000);
  nodes.requests[1].respond(problem(401, "unauthorized"));
  await nodes.advance(0);
  assert.match(nodes.requests[2].path, /abort$/);
  nodes.requests[2].respond(problem(401, "unauthorized"));
  await assert.rejects(call, { name: "UnknownOutcomeError" });
});

test("a cancelled call ends both of its attempts", async (t) => {
  const [nodes, controller] = [new Nodes(t, "ab"), new AbortController()];
  const call = nodes.client.get("k", { signal: controller.signal });
  await nodes.advance(1000);
  controller.abort("enough");
  await assert.rejects(call, /enough/);
  assert.deepEqual(nodes.requests.map(({ signal }) => signal.aborted), [true, true]);
});

test("a watch closes the stream that loses the race", async (t) => {
  const nodes = new Nodes(t, "ab");
  const call = nodes.client.watch("");
  await nodes.advance(1000);
  for (const { respond } of nodes.requests) {
    respond(new Response("event: ready\ndata: {}\nid: 1\n\n", { headers: { "content-type": "text/event-stream" } }));
  }
  await call;
  await nodes.advance(0);
  assert.deepEqual(nodes.requests.map(({ signal }) => signal.aborted), [false, true]);
});

test("a put of 64 KiB has a hedge, although base64 makes its request longer", async (t) => {
  const nodes = new Nodes(t, "ab");
  void nodes.client.put("k", "x".repeat(64 * 1024));
  assert.equal(await nodes.advance(1000), "ab");
});

const UNHEDGED = [
  ["a write without an id", (client) => client.session(), "b"],
  ["a long request", (client) => client.put("k", "x".repeat(64 * 1024 + 1)), "a"],
];
for (const [name, call, next] of UNHEDGED) {
  test(`${name} has no hedge, and the next call goes to ${next}`, async (t) => {
    const nodes = new Nodes(t, "ab");
    void call(nodes.client);
    assert.equal(await nodes.advance(2000), "a");
    void nodes.client.get("k");
    assert.equal(await nodes.advance(0), `a${next}`);
  });
}

test("a response that has begun is not silent", async (t) => {
  const nodes = new Nodes(t, "ab");
  void nodes.client.get("k");
  await nodes.advance(0);
  nodes.requests[0].respond(value(new ReadableStream()));
  assert.equal(await nodes.advance(2000), "a");
});

test("a client has ten hedges, gains one in ten calls, and saves at most a hundred", async (t) => {
  const nodes = new Nodes(t, "a", { concurrency: Infinity, retries: 1 });
  /** Returns the number of hedges of `count` calls that are answered after `delayMs`. */
  const countHedges = async (count, delayMs, reader = nodes.client) => {
    const calls = Array.from({ length: count }, () => reader.get("k"));
    await nodes.advance(delayMs);
    const requests = nodes.requests.splice(0);
    requests.forEach(({ respond }) => respond(value("")));
    await Promise.all(calls);
    return requests.length - count;
  };
  assert.equal(await countHedges(30, 1000), 13);
  assert.equal(await countHedges(30, 1000, nodes.client.stale()), 3);
  await countHedges(1000, 0);
  assert.equal(await countHedges(200, 1000), 100);
});
