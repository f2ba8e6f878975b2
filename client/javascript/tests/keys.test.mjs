import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { test } from "node:test";
import { Client, compareKeys, ConflictError, fencingToken, InvalidArgumentError, newId } from "trandb";
import { collect, eventually, intercept, problem, putAll, start, textOf, times } from "./support.mjs";

const keysOf = (items) => collect(items, ({ key }) => key);

test("any legal key and value come back unchanged", async (t) => {
  const { client } = await start(t);
  const keys = ["a/b", "50%", "%2e%2e", "a?b=c&d", "#x", "a+b c", "...", "a/../b", "x/add", "\\", "\0\n", "__proto__"];
  keys.push("é", "e\u0301", "😀", "\ufeffk", "é".repeat(512));
  for (const key of keys) {
    const version = await client.put(key, key);
    assert.equal(await textOf(client, key), key);
    assert.deepEqual(await client.stat(key), { key, version, size: Buffer.byteLength(key), ttl: undefined });
    assert.ok((await keysOf(client.entries(key))).includes(key));
  }
  assert.deepEqual((await client.getMany(keys)).map(({ text }) => text), keys);
  for (const size of [0, 256, 4 * 1024 * 1024]) {
    const value = Uint8Array.from({ length: size }, (_, index) => index);
    await client.put("bytes", value);
    assert.equal(Buffer.compare((await client.get("bytes")).value, value), 0);
  }
  await client.put("part", Buffer.from('xx{"a":1}xx').subarray(2, -2));
  assert.deepEqual((await client.get("part")).json(), { a: 1 });
  assert.deepEqual([await client.get("none"), await client.stat("none")], [null, null]);
  assert.deepEqual((await client.getMany(["é", "none", "é"])).map((entry) => entry?.key), ["é", undefined, "é"]);
});

test("an invalid argument sends nothing", async () => {
  const [options, requests] = intercept(() => assert.fail("a request"));
  const client = new Client("db.invalid:1", options);
  for (
    const call of [
      ...["", ".", "..", "\ud800", "é".repeat(513), 7, undefined].flatMap((key) => [
        () => client.get(key),
        () => client.put(key, ""),
        () => client.delete(key),
        () => client.lock(key),
      ]),
      ...[7, null, undefined, {}, "\udc00", new Uint8Array(4 * 1024 * 1024 + 1)].map((v) => () => client.put("k", v)),
      ...[1.5, 2 ** 53, 2n ** 63n, "1", NaN].map((amount) => () => client.add("k", amount)),
      ...[0, -1, NaN, "5", 2 ** 32].map((ttl) => () => client.put("k", "", { ttl })),
      () => client.put("k", "", { ifversion: null }),
      () => client.put("k", "", { ifVersion: undefined }),
      () => client.put("k", "", { id: "7" }),
      () => client.deleteRange(""),
      () => client.deleteRange(undefined),
      () => client.deleteRange({ prefx: "a" }, { all: true }),
      () => client.commit({ writes: [{ op: "put", key: "k", value: "", tll: 5 }] }),
      ...[{ prefix: undefined, end: "b" }, { prefix: "a", end: undefined }, { start: undefined, end: "b" }].flatMap((
        range,
      ) => [
        () => client.deleteRange(range),
        () => client.transaction((tx) => tx.deleteRange(range)),
        () => client.commit({ writes: [{ op: "delete", ...range }] }),
      ]),
      () => client.commit({ checks: [{ key: "k", atLeast: undefined, atMost: 5 }] }),
      () => client.commit({}),
      () => client.commit({ reads: "abc" }),
      () => client.put("k", "", { ifVersion: NaN }),
      () => client.get("k", AbortSignal.abort()),
      () => client.get("k", { signal: new AbortController() }),
      () => client.page("", { reverse: "false" }),
      () => client.getMany(Promise.resolve(["k"])),
      () => client.election("k").campaign("a", { value: "b" }),
      ...[undefined, [undefined], { a: NaN }, new Map(), 1n].map((value) => () => client.putJson("k", value)),
      ...["ab", ["ab"], null].map((entries) => () => client.putMany(entries)),
      () => client.putMany(Array.from({ length: 1025 }, (_, index) => [`${index}`, ""])),
      () => client.putMany([..."abcd"].map((key) => [key, new Uint8Array(4 * 1024 * 1024)])),
      () => client.getMany("abc"),
      () => client.watch("\ud800"),
      () => client.abort("../keys"),
      () => client.keyPage("", { limit: 1001 }),
    ]
  ) await assert.rejects(call(), InvalidArgumentError, String(call));
  assert.deepEqual(requests, []);
});

test("no call ignores an option", async () => {
  const [options, requests] = intercept(() => assert.fail("a request"));
  const client = new Client("db.invalid:1", { ...options, retries: 0 });
  const handle = "1e".padStart(32, "0");
  const [tx, snapshot] = [client.begin(), client.snapshotById(handle)];
  const calls = [
    [client, "begin limits session"],
    [client, "get getValue getJson stat delete persist deleteRange count page keyPage", "k"],
    [client, "watch watchKey watchTicket snapshot lock tryLock election", "k"],
    [client, "put putJson append", "k", ""],
    [client, "add max setTtl", "k", 1],
    [client, "getMany putMany", []],
    [client, "outcome abort", newId()],
    [client, "sessionById snapshotById", handle],
    [client, "transaction", () => {}],
    [client.sessionById(handle), "renew close"],
    [snapshot, "watch close"],
    [snapshot, "getMany", []],
    [tx, "get getValue getJson getRange delete deleteRange persist requireExists requireAbsent requireEmpty", "k"],
    [tx, "put putJson append requireEquals", "k", ""],
    [tx, "add max setTtl requireAtLeast requireAtMost requireCountAtMost", "k", 1],
    [tx, "commit"],
  ];
  for (const [object, names, ...args] of calls) {
    for (const name of names.split(" ")) {
      await assert.rejects(async () => await object[name](...args, { dryRun: true }), /"dryRun"|no options/, name);
      if (object !== client && object !== tx) continue;
      await assert.rejects(async () => await object[name](...args, {}, { ifVersion: null }), /too many/, name);
    }
  }
  assert.deepEqual(requests, []);
});

test("an invalid setting is refused", () => {
  for (const endpoint of ["", "localhost", "ftp://a:1", "a:99999", "http://a/b", "http://a?x", [], undefined]) {
    assert.throws(() => new Client(endpoint), InvalidArgumentError, String(endpoint));
  }
  assert.throws(() => new Client("http://me:secret@a"), ({ message }) => !message.includes("secret"));
  for (const options of [{ timeout: 5 }, { timeoutMs: 0 }, { token: "a\nb" }, { tls: { ca: "ca.pem" } }]) {
    assert.throws(() => new Client("a:1", options), InvalidArgumentError);
  }
  assert.throws(() => new Client("http://a:1", { tls: {} }), /needs https/);
});

test("a condition guards the write of a key", async (t) => {
  const { client } = await start(t);
  const first = await client.put("k", "1", { ifVersion: null });
  await assert.rejects(client.put("k", "2", { ifVersion: null }), ConflictError);
  const second = await client.put("k", "2", { ifVersion: first });
  await assert.rejects(client.delete("k", { ifVersion: first }), (error) => {
    assert.deepEqual([error.outcome, error.retryable, error.failed[0].actual], ["not_committed", false, second]);
    return true;
  });
  await client.delete("k", { ifVersion: second });
  assert.equal(await client.get("k"), null);
});

test("integers and fencing tokens are exact", async (t) => {
  const { client, url } = await start(t);
  assert.equal(await client.add("n", 2n ** 63n - 2n), 2n ** 63n - 2n);
  assert.equal(await client.add("n"), 2n ** 63n - 1n);
  await assert.rejects(client.add("n"), { name: "TranDBError", code: "integer_overflow" });
  assert.equal(await client.max("n", 5), 2n ** 63n - 1n);
  assert.equal(await client.max("m", -(2n ** 63n)), -(2n ** 63n));
  await client.commit({ checks: [{ key: "n", atLeast: 2n ** 63n - 1n }] });
  await assert.rejects(client.commit({ checks: [{ key: "n", atMost: 2n ** 63n - 2n }] }), ConflictError);
  await client.append("log", "a");
  assert.equal((await client.append("log", "b")).text, "ab");
  await assert.rejects(client.add("log"), { code: "not_an_integer" });
  await assert.rejects(async () => (await client.get("log")).integer, { code: "not_an_integer" });

  const { headers } = await fetch(`${url}/keys/lock`, { method: "PUT", headers: { "if-none-match": "*", ttl: "600" } });
  assert.equal(fencingToken((await client.get("lock")).version), BigInt(headers.get("trandb-fencing-token")));
});

test("keys expire", async (t) => {
  const { client } = await start(t);
  const ttlOf = async (key) => (await client.get(key)).ttl;
  await client.put("k", "", { ttl: 5000 });
  assert.ok(await ttlOf("k") > 4000);
  assert.equal(await client.persist("k"), true);
  assert.equal(await ttlOf("k"), undefined);
  await client.add("rate", 1, { ttl: 5000 });
  assert.ok(await ttlOf("rate") > 4000);
  const warn = t.mock.method(console, "warn", () => {});
  assert.equal(await client.setTtl("k", 0.2), true);
  assert.match(warn.mock.calls[0].arguments[0], /0.2 is rounded up to 1/);
  await eventually(async () => await client.get("k") === null);
  assert.deepEqual([await client.setTtl("k", 5), await client.persist("k")], [false, false]);
});

test("ranges come in the order of UTF-8, page by page", async (t) => {
  const { client } = await start(t);
  const keys = ["p/a", "p/b", "p/é", "p/\uffff", "p/😀", "p/😀a", "p/😁"];
  assert.notDeepEqual(keys.toSorted(), keys);
  assert.deepEqual(keys.toReversed().sort(compareKeys), keys);
  await putAll(client, [...keys, "o", "q"]);
  for (const list of [client.keys.bind(client), client.entries.bind(client)]) {
    assert.deepEqual(await keysOf(list("p/", { pageSize: 2 })), keys);
    assert.deepEqual(await keysOf(list("p/", { pageSize: 2, reverse: true })), keys.toReversed());
    assert.deepEqual(await keysOf(list("p/", { pageSize: 2, limit: 3, after: "p/a" })), keys.slice(1, 4));
    assert.deepEqual(await keysOf(list({ start: "p/b", end: "p/😀" })), keys.slice(1, 4));
  }
  assert.deepEqual([await client.count(), await client.count("p/", { consistent: true })], [9, 7]);
  const { range } = await client.page("p/");
  await client.commit({ checks: [range] });
  assert.equal(await client.deleteRange({ prefix: "p/", start: "p/é" }), 5);
  await assert.rejects(client.commit({ checks: [range] }), ConflictError);
  assert.equal(await client.deleteRange("", { all: true }), 4);
});

test("a range beyond one transaction is deleted page by page", async (t) => {
  const { client } = await start(t);
  await times(11, (batch) => putAll(client, Array.from({ length: 920 }, (_, index) => `big/${batch}/${index}`)));
  await client.put("other", "");
  assert.equal(await client.deleteRange("big/"), 11 * 920);
  assert.equal(await client.count(), 1);
});

test("a deletion of a range finds a key that has moved behind its pages", async (t) => {
  const server = await start(t);
  await times(11, (batch) => putAll(server.client, Array.from({ length: 920 }, (_, index) => `big/${batch}/${index}`)));
  let hasMoved = false;
  const [options] = intercept(async ({ body }, send) => {
    if (body?.writes?.[0].after && !hasMoved) {
      hasMoved = true;
      await server.client.transaction((tx) => (tx.delete("big/9/0"), tx.put("big/", "")));
    }
    return send();
  });
  assert.equal(await server.connect(options).deleteRange("big/"), 11 * 920);
  assert.deepEqual([hasMoved, await server.client.count()], [true, 0]);
});

test("a deletion of a range fails if the range stays too large", async (t) => {
  const [options, requests] = intercept(({ body }, send) =>
    body?.writes ? problem(413, "transaction_too_large") : send()
  );
  const { client } = await start(t, { client: options });
  await assert.rejects(client.deleteRange("big/"), { code: "range_not_empty" });
  assert.equal(requests.filter(({ body }) => body?.writes).length, 6);
});

test("a snapshot shows one moment, and its watch follows", async (t) => {
  const { client } = await start(t);
  const keys = Array.from({ length: 30 }, (_, index) => `s/${"é".repeat(100)}${index + 10}`);
  await putAll(client, keys, "old");
  const snapshot = await client.snapshot("s/", { ttl: 600 });
  await client.put("s/new", "");
  await client.delete(keys[0]);
  const other = client.snapshotById(snapshot.id);
  assert.equal(await textOf(other, keys[0]), "old");
  assert.equal(await other.stat("s/new"), null);
  assert.deepEqual(await keysOf(other.entries("", { pageSize: 7 })), keys);
  assert.equal(await snapshot.count(), 30);
  const found = await snapshot.getMany([...keys, "s/new", keys[0]]);
  assert.deepEqual(found.map((entry) => entry?.key), [...keys, undefined, keys[0]]);
  await assert.rejects(snapshot.get("t"), { reason: "outside_snapshot" });
  await assert.rejects(other.watch(), InvalidArgumentError);
  assert.equal((await (await snapshot.watch()).next()).value.changes[0].key, "s/new");
  await snapshot.close();
  await assert.rejects(snapshot.get("s/new"), { reason: "snapshot_ended" });
});

test("a put that keeps the expiry needs the session of its key", async (t) => {
  const { client } = await start(t);
  const [session, keepTtl] = [await client.session({ ttl: 3600 }), true];
  const refusal = { name: "TranDBError", reason: "session_required" };
  await client.put("k", "1", { session });
  await assert.rejects(client.put("k", "2", { keepTtl }), refusal);
  await assert.rejects(client.transaction((tx) => tx.put("k", "2", { keepTtl })), refusal);
  const joinAndLeave = (tx) => (tx.put("j", "1", { session }), tx.put("j", "2", { keepTtl }));
  await assert.rejects(client.transaction(joinAndLeave), refusal);
  await client.put("k", "3", { keepTtl, session });
  await session.close();
  assert.equal(await client.count(), 0);
});

test("putJson refuses values that would come back as others", async (t) => {
  const { client } = await start(t);
  for (const value of [new Date(0), { a: new Date(NaN) }, [Buffer.from("a")]]) {
    await assert.rejects(client.putJson("k", value), InvalidArgumentError);
  }
  await client.putJson("k", { toJSON: () => "own" });
  assert.equal(await client.getJson("k"), "own");
});

test("getJson rounds no integer", async (t) => {
  const { client } = await start(t);
  const exact = ['"9007199254740993\\', "9007199254740993", 2 ** 53, 1e18, 1e300, -0.1 - 0.2];
  await client.putJson("k", exact);
  assert.deepEqual(await client.getJson("k"), exact);
  await client.put("k", "1152921504606847000");
  await assert.rejects(client.getJson("k"), RangeError);
  await assert.rejects(client.putJson("k", [-(2 ** 60)]), InvalidArgumentError);
  await client.put("k", '{"id":-9007199254740993}');
  for (const reader of [client, client.begin()]) await assert.rejects(reader.getJson("k"), RangeError);
});

test("putMany keeps the last value of a key", async (t) => {
  const { client } = await start(t);
  await client.putMany([["k", "1"], ["k", "2"]]);
  assert.equal((await client.get("k")).text, "2");
});

test("an empty start is no bound", async (t) => {
  const { client } = await start(t);
  await putAll(client, ["a", "b", "c"]);
  assert.deepEqual(await keysOf(client.keys({ start: "", end: "c" })), ["a", "b"]);
  const { pages } = await client.commit({ reads: [{ start: "" }, { start: "", prefix: "b" }] });
  assert.deepEqual(pages.map(({ entries }) => entries.length), [3, 1]);
  await assert.rejects(client.deleteRange({ start: "" }), /all: true/);
  await assert.rejects(client.commit({ writes: [{ op: "delete", start: "" }] }), { outcome: "not_committed" });
  assert.equal(await client.deleteRange({ start: "", end: "b" }), 1);
});
