import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { UnavailableError } from "trandb";
import { collect, eventually, intercept, open, putAll, start, startProxy, stopTime } from "./support.mjs";

const describe = ({ kind, changes }) => [kind, ...changes.map(({ op, key, text }) => `${op} ${key} ${text}`)];

async function take(watch, count) {
  const events = [];
  while (events.length < count) events.push(describe((await watch.next()).value));
  return events;
}

/** Returns a client whose watches get these streams in turn, one byte at a time. */
function scripted(t, ...streams) {
  const [options, requests] = intercept(() => {
    const bytes = Array.from(new TextEncoder().encode(streams.shift()), (byte) => Uint8Array.of(byte));
    return new Response(ReadableStream.from(bytes), { headers: { "content-type": "text/event-stream" } });
  });
  return [open(t, "db.invalid:1", options), requests];
}

test("a watch has each transaction as one event", async (t) => {
  const { client } = await start(t);
  const [watch, ofKey] = [await client.watch("a+&/"), await client.watchKey("a+&/1")];
  const begin = watch.cursor;
  await putAll(client, ["a+&/1", "a+&/10", "other"], "é\n\n");
  await client.delete("a+&/10");
  await client.setTtl("a+&/1", 1);
  const expected = [
    ["changes", "put a+&/1 é\n\n", "put a+&/10 é\n\n"],
    ["changes", "delete a+&/10 undefined"],
    ["changes", "expire a+&/1 undefined"],
  ];
  assert.deepEqual(await take(watch, 3), expected);
  assert.deepEqual(await take(ofKey, 2), [expected[0].slice(0, 2), expected[2]]);
  assert.deepEqual(await take(await client.watch("a+&/", { after: begin, initial: true }), 3), expected);
});

test("a large value is never presented as a missing one", async (t) => {
  const { client } = await start(t);
  const large = "x".repeat(70_000);
  const watch = await client.watch();
  await client.putMany({ empty: "", large });
  await client.delete("empty");
  const initial = await client.watch("large", { initial: true });
  const next = async (watch) => (await watch.next()).value.changes;
  const [[empty, put], [deleted], , [present]] = [
    await next(watch),
    await next(watch),
    await next(initial),
    await next(initial),
  ];
  assert.deepEqual([empty, put, deleted, present].map((change) => change.isValueOmitted), [false, true, false, true]);
  assert.deepEqual([{ ...empty }.value, deleted.value], [new Uint8Array(), undefined]);
  for (const change of [put, present]) {
    for (const name of ["value", "text"]) {
      assert.throws(() => change[name], { code: "value_omitted", message: /client\.get/ });
    }
    for (const text of [inspect(change), JSON.stringify({ ...change })]) assert.match(text, /isValueOmitted"?: ?true/);
  }
  const observed = client.election("leader").observe();
  await observed.next();
  await client.election("leader").campaign(large);
  assert.equal((await observed.next()).value.text, large);
  await observed.return();
});

test("a watch outlasts an outage, and resumes at another endpoint", async (t) => {
  const { client, url } = await start(t);
  const [first, second] = [await startProxy(t, url), await startProxy(t, url)];
  await client.put("k/0", "");
  const outages = [];
  const watcher = open(t, [first.endpoint, second.endpoint], { retries: 0 });
  const watch = await watcher.watch("k/", { initial: true, onOutage: (error) => outages.push(error) });
  assert.deepEqual(await take(watch, 3), [["reset"], ["present", "put k/0 "], ["synced"]]);
  first.setDown(true);
  second.setDown(true);
  const events = take(watch, 2);
  await client.put("k/1", "");
  await eventually(() => outages.length > 0);
  second.setDown(false);
  await client.put("k/2", "");
  assert.deepEqual(await events, [["changes", "put k/1 "], ["changes", "put k/2 "]]);
  assert.ok(outages[0] instanceof UnavailableError);
});

test("present keys that are cut off begin again, and missed changes are an error", async (t) => {
  const ready = "event: ready\ndata: {}\n\n";
  const put = (key) => `data: {"changes":[{"op":"put","key":"${key}","version":"e1-1","size":1,"text":"😀"}]}\n`;
  const problem = { status: 410, code: "cursor_expired", detail: "Gone.", outcome: "not_committed", retryable: false };
  const [client] = scripted(
    t,
    `${ready}${put("a")}\n${put("half")}`,
    `${ready}: comment\n\n${
      put("b")
    }\nevent: synced\r\ndata: {}\r\nid: 1\r\n\r\nevent: heartbeat\ndata: {}\nid: 2\n\n` +
      `event: lost\ndata: ${JSON.stringify(problem)}\n\n`,
  );
  const watch = await client.watch("", { initial: true });
  const expected = [["reset"], ["present", "put a 😀"], ["reset"], ["present", "put b 😀"], ["synced"]];
  assert.deepEqual(await take(watch, 5), expected);
  await assert.rejects(watch.next(), { code: "cursor_expired", retryable: false });
  assert.equal(watch.cursor, "2");
});

for (const [heartbeat, silenceMs] of [[undefined, 15_000], ["1500", 4500], ["-1", 15_000]]) {
  test(`a watch leaves a silent node after ${silenceMs} ms, with the heartbeat ${heartbeat}`, async (t) => {
    let hosts = "";
    const fetch = (url) => {
      hosts += new URL(url).host[0];
      const ready = new TextEncoder().encode("event: ready\ndata: {}\nid: 1\n\n");
      const body = new ReadableStream({ start: (controller) => controller.enqueue(ready) });
      const headers = { "content-type": "text/event-stream", ...(heartbeat && { "trandb-heartbeat-ms": heartbeat }) };
      return Promise.resolve(new Response(body, { headers }));
    };
    const watch = await open(t, "a.invalid:1,b.invalid:1", { fetch }).watch("");
    const advance = stopTime(t);
    const events = collect(watch);
    for (const expected of ["a", "ab", "aba", "abab"]) {
      for (const stepMs of [silenceMs - 1, 0]) await advance(stepMs);
      assert.equal(hosts, expected);
      for (const stepMs of [1, 50]) await advance(stepMs);
    }
    watch.close();
    assert.deepEqual(await events, []);
  });
}

test("a watch ends by close, a break, its signal and its client", async (t) => {
  const server = await start(t);
  const [options, requests] = intercept();
  const client = server.connect(options);
  const controller = new AbortController();
  const [closed, left, cancelled, ofClient] = [
    await client.watch("a"),
    await client.watch("b"),
    await client.watch("c", { signal: controller.signal }),
    await client.watch("d"),
  ];
  const ends = Promise.all([collect(closed), collect(ofClient), collect(cancelled).catch((reason) => reason)]);
  await server.client.put("b", "");
  for await (const _ of left) break;
  closed.close();
  controller.abort("enough");
  assert.deepEqual(requests.map(({ init }) => init.signal.aborted), [true, true, true, false]);
  await client.close();
  assert.deepEqual(await ends, [[], [], "enough"]);
});
