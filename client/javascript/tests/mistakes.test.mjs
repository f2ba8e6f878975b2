// Mistakes in transactions, and the right programs that resemble them.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { collect, eventually, start, textOf, times } from "./support.mjs";

const REFUSED = { name: "InvalidArgumentError", message: /Use tx instead/ };

test("a transaction's function cannot read or write through its client", async (t) => {
  const { client } = await start(t);
  const calls = [
    () => client.put("k", ""),
    () => client.add("k"),
    () => client.putMany({ k: "" }),
    () => client.deleteRange("k"),
    () => client.queue("q").push(1),
    () => client.transaction((tx) => tx.put("k", "")),
    () => client.begin(),
    () => client.get("k"),
    () => client.stat("k"),
    () => client.getMany(["k", "l"]),
    () => client.count(),
    () => collect(client.entries()),
  ];
  for (const call of calls) {
    const works = [
      (tx) => (tx.put("tx", ""), call()),
      async (tx) => (await tx.get("tx"), await sleep(1), tx.put("tx", ""), await call()),
      async (tx) => (tx.put("tx", ""), await Promise.resolve().then(call).catch(() => {})),
    ];
    for (const work of works) await assert.rejects(client.transaction(work), REFUSED, String(call));
  }
  await times(300, () => assert.rejects(client.transaction(() => client.add("k")), REFUSED));
  assert.equal(await client.count(), 0);
});

test("other tasks, later work and other clients are no mistake", async (t) => {
  const server = await start(t);
  const [client, second] = [server.client, server.connect()];
  const snapshot = await client.snapshot();
  let resume, later;
  const resumed = new Promise((resolve) => resume = resolve);
  const waiting = client.transaction(async (tx) => {
    later = sleep(1).then(() => waiting).then(() => client.put("later", ""));
    await resumed;
    await second.transaction((inner) => inner.put("second", ""));
    await client.withLock("lock", () => Promise.all([second.get("k"), snapshot.get("k"), client.stale().get("k")]));
    await client.queue("q").push(1, { tx });
    await Promise.all([tx.getMany(["a", "b"]), tx.getRange("r/")]);
  });
  await client.put("sibling", "");
  resume();
  await later;
  assert.equal(await client.count(), 4);
  await assert.rejects(client.transaction(() => second.transaction(() => client.get("k"))), REFUSED);
});

test("a worker that a transaction's function has started is no mistake", async (t) => {
  const { client } = await start(t);
  await client.queue("q").push(1);
  await client.transaction(async (tx) => {
    client.queue("q").work((tx, job) => tx.add("jobs", job));
    client.every("tick", 3600, (tx) => tx.add("ticks"));
    await eventually(async () => (await client.stale().getMany(["jobs", "ticks"])).value.every(Boolean));
    tx.put("k", "");
  });
});

test("commit refuses a bound of zero beside a subtraction", async (t) => {
  const { client } = await start(t);
  const commit = (key, number, ...checks) =>
    client.commit({ checks: checks.map((check) => ({ key, ...check })), writes: [{ op: "add", key, number }] });
  await commit("stock", 11, { atLeast: 0 });
  await commit("stock", -5, { atLeast: 5 });
  await commit("stock", -5, { atLeast: 0 }, { value: "6" });
  await client.transaction((tx) => (tx.add("overdraft", -5), tx.requireAtLeast("overdraft", -5)));
  await assert.rejects(commit("stock", -5, { atLeast: 0n }), { name: "InvalidArgumentError", message: /atLeast: 5/ });
  assert.equal(await textOf(client, "stock"), "1");
});
