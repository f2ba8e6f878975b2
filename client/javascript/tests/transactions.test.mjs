import assert from "node:assert/strict";
import { test } from "node:test";
import { ConflictError, InvalidArgumentError, newId, UnmetConditionError } from "trandb";
import { collect, open, putAll, start, textOf } from "./support.mjs";

const pairs = (items) => items.map(({ key, text }) => `${key}=${text}`);
const isPlainConflict = (error) => error instanceof ConflictError && !(error instanceof UnmetConditionError);

test("a transaction runs again after a conflict, within its retries", async (t) => {
  const { client, url } = await start(t);
  const rival = open(t, url);
  let runs = 0;
  const work = async (tx) => {
    const seen = (await tx.get("k"))?.text;
    if (++runs < 3) await rival.put("k", `rival ${runs}`);
    tx.put("copy", seen ?? "none");
    return seen;
  };
  assert.equal(await client.transaction(work), "rival 2");
  assert.deepEqual([runs, await textOf(client, "copy")], [3, "rival 2"]);
  runs = 0;
  await assert.rejects(client.transaction(work, { retries: 1 }), isPlainConflict);
  assert.equal(runs, 2);
});

test("an exception writes nothing, and counts only after current reads", async (t) => {
  const { client, url } = await start(t);
  const rival = open(t, url);
  await putAll(client, ["a", "b"], "1");
  let [runs, leaked] = [0];
  const work = async (tx) => {
    leaked = tx;
    tx.put("c", "");
    const a = await tx.get("a");
    if (++runs === 1) await putAll(rival, ["a", "b"], "2");
    throw new RangeError(`${a.text} and ${(await tx.get("b")).text}`);
  };
  await assert.rejects(client.transaction(work), new RangeError("2 and 2"));
  assert.equal(await client.get("c"), null);
  assert.throws(() => leaked.put("c", ""), /has ended/);
});

test("reads of two moments do not commit", async (t) => {
  const { client } = await start(t);
  const tx = client.begin();
  await tx.get("a");
  await putAll(client, ["a", "b"]);
  assert.equal(await tx.get("a"), null);
  await tx.get("b");
  await assert.rejects(tx.commit(), isPlainConflict);
});

test("a transaction reads its own writes as the commit makes them", async (t) => {
  const { client } = await start(t);
  await putAll(client, ["p/add", "p/append", "p/gone", "p/max", "p/old/1", "p/old/2", "p/ttl", "p/\uffff"], "5");
  const tx = client.begin();
  const bytes = Uint8Array.of(49);
  tx.put("p/😀", bytes);
  bytes[0] = 50;
  tx.add("p/add", 2);
  tx.add("p/add", 3n);
  tx.add("p/fresh", -1);
  tx.append("p/append", "x");
  tx.max("p/max", 3);
  tx.delete("p/gone");
  tx.put("p/old/3", "dropped");
  tx.deleteRange("p/old/");
  tx.put("p/old/2", "new");
  tx.setTtl("p/ttl", 5000);
  const expected = ["add=10", "append=5x", "fresh=-1", "max=5", "old/2=new", "ttl=5", "\uffff=5", "😀=1"]
    .map((pair) => `p/${pair}`);
  assert.deepEqual((await tx.getMany(["p/add", "p/gone", "p/old/1"])).map((one) => one?.text), [
    "10",
    undefined,
    undefined,
  ]);
  assert.deepEqual(pairs(await tx.getRange("p/")), expected);
  assert.deepEqual(pairs(await tx.getRange("p/", { limit: 5 })), expected.slice(0, 5));
  assert.deepEqual(pairs(await tx.getRange("p/", { limit: 2, reverse: true })), expected.slice(-2).reverse());
  const { results, deleted } = await tx.commit();
  assert.deepEqual([results.get("p/add").integer, deleted], [10n, [2]]);
  assert.deepEqual(pairs(await collect(client.entries("p/"))), expected);
  assert.ok((await client.get("p/ttl")).ttl > 4000);
});

test("a range conflicts as far as it was read", async (t) => {
  const server = await start(t);
  const { client } = server;
  for (
    const [options, phantom, conflicts] of [
      [{}, "j/9", true],
      [{ limit: 1 }, "j/9", false],
      [{ limit: 1 }, "j/0", true],
      [{ limit: 1, reverse: true }, "j/0", false],
      [{ limit: 1, reverse: true }, "j/9", true],
    ]
  ) {
    await server.reset();
    await putAll(client, ["j/1", "j/2", "j/3"]);
    const tx = client.begin();
    await tx.getRange("j/", options);
    await client.put(phantom, "");
    tx.put("done", "");
    assert.equal(await tx.commit().then(() => false, isPlainConflict), conflicts, JSON.stringify([options, phantom]));
  }
});

test("a read of a range goes on behind a short page", async (t) => {
  const { client } = await start(t);
  const keys = [..."1234"].map((digit) => `big/${digit}`);
  for (const key of keys) await client.put(key, "x".repeat(2 * 1024 * 1024));
  const read = async (options) => (await client.begin().getRange("big/", options)).map(({ key }) => key);
  assert.deepEqual(await read({ limit: 4 }), keys);
  assert.deepEqual(await read({ limit: 4, reverse: true }), keys.toReversed());
});

test("an unmet condition is not run again", async (t) => {
  const { client } = await start(t);
  await client.put("p/n", "5");
  const [alive, ended] = [await client.session({ ttl: 3600 }), await client.session()];
  await ended.close();
  const [held, lost] = [await client.lock("held", { ttl: 3600 }), await client.lock("lost", { ttl: 3600 })];
  await lost.release();
  for (
    const [method, met, unmet] of [
      ["requireExists", ["p/n"], ["none"]],
      ["requireAbsent", ["none"], ["p/n"]],
      ["requireEquals", ["p/n", "5"], ["p/n", "6"]],
      ["requireAtLeast", ["p/n", 5], ["p/n", 6]],
      ["requireAtMost", ["p/n", 5], ["p/n", 4]],
      ["requireEmpty", ["q/"], ["p/"]],
      ["requireCountAtMost", ["p/", 1], ["p/", 0]],
      ["requireSession", [alive], [ended]],
      ["requireLock", [held], [lost]],
    ]
  ) {
    let runs = 0;
    const write = (args) =>
      client.transaction(async (tx) => {
        runs++;
        await tx.getMany(["held", "other"]);
        tx[method](...args);
        tx.add(method);
      });
    await write(met);
    await assert.rejects(write(unmet), UnmetConditionError, method);
    assert.deepEqual([runs, await textOf(client, method)], [2, "1"], method);
  }
});

test("a condition that derives from a stale read is run again", async (t) => {
  const { client, url } = await start(t);
  const rival = open(t, url);
  await putAll(client, ["pointer", "old"], "old");
  let runs = 0;
  await client.transaction(async (tx) => {
    tx.requireExists((await tx.get("pointer")).text);
    if (++runs > 1) return;
    await putAll(rival, ["pointer", "new"], "new");
    await rival.delete("old");
  });
  assert.equal(runs, 2);
});

test("one request reads before it writes", async (t) => {
  const { client } = await start(t);
  await putAll(client, ["a", "r/1", "r/2"], "1");
  const committed = await client.commit({
    checks: [{ key: "a", value: "1" }],
    reads: ["a", { prefix: "r/", limit: 1, reverse: true }, "none"],
    writes: [{ op: "add", key: "a", number: 1 }, { op: "delete", prefix: "r/" }],
  });
  assert.deepEqual(committed.entries.map((entry) => entry?.text), ["1", undefined]);
  assert.deepEqual(pairs(committed.pages[0].entries), ["r/2=1"]);
  assert.deepEqual([committed.results.get("a").text, committed.deleted], ["2", [2]]);
  assert.equal(committed.versions.get("a"), (await client.get("a")).version);
});

test("a transaction with work under way writes nothing", async (t) => {
  const { client } = await start(t);
  const reads = [
    (tx) => tx.get("b"),
    (tx) => tx.getMany(["b", "c"]),
    (tx) => tx.getRange("b"),
    async (tx) => {
      await tx.get("a");
      for (let step = 0; step < 20; step++) await null;
    },
  ];
  for (const read of reads) {
    let forgotten;
    const work = (tx) => {
      tx.put("a", "");
      forgotten = assert.rejects(read(tx).then(() => tx.put("b", "")), /has ended/);
    };
    await assert.rejects(client.transaction(work), /work under way/);
    await forgotten;
  }
  async function* generator(tx) {
    yield tx.put("a", "");
  }
  await assert.rejects(client.transaction(generator), InvalidArgumentError);
  await assert.rejects(client.withLock("lock", generator), InvalidArgumentError);
  assert.equal(await client.count(), 0);
});

test("a commit obeys its id and its signal", async (t) => {
  const { client } = await start(t);
  const pay = (options) => {
    const tx = client.begin();
    tx.add("paid");
    return tx.commit(options);
  };
  const id = newId();
  await pay({ id });
  await pay({ id });
  await assert.rejects(pay({ signal: AbortSignal.abort() }), { name: "AbortError" });
  assert.equal(await textOf(client, "paid"), "1");
});

test("a result with unfinished work commits nothing", async (t) => {
  const { client } = await start(t);
  const pending = new Promise(() => {});
  const lazy = { next: () => ({ done: true }), [Symbol.iterator]: () => lazy };
  // Node 20 has no helpers of iterators.
  const mapped = new Set("ab").values().map?.(String) ?? lazy;
  const commit = (result) => client.transaction((tx) => (tx.add("n"), result));
  for (const result of [lazy, mapped, { mapped }, [pending], { a: [new Set([pending])] }, new Map([[1, pending]])]) {
    await assert.rejects(commit(result), InvalidArgumentError);
  }
  await assert.rejects(commit([Promise.reject(new RangeError())]), RangeError);
  for (const result of [mapped, [pending]]) {
    await assert.rejects(client.withLock("lock", () => result), InvalidArgumentError);
  }
  assert.equal(await client.count(), 0);
  const circle = [null, Object.create(null)];
  circle.push(circle);
  for (const result of [null, circle, [Promise.resolve()], new Set().values()]) {
    assert.equal(await commit(result), result);
  }
});
