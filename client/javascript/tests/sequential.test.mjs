// A transaction behaves like sequential code. Seeded random programs run against a server and against a plain model.

import assert from "node:assert/strict";
import process from "node:process";
import { test } from "node:test";
import { UnmetConditionError } from "trandb";
import { collect, intercept, start, textOf } from "./support.mjs";

const PROGRAMS = Number(process.env.PROPTEST_CASES ?? 400);
const KEYS = ["p/a", "p/q/b", "p/q/c"];

let state = Number(process.env.PROPTEST_RNG_SEED ?? 1) % 2_147_483_646 + 1;
const below = (count) => (state = state * 48_271 % 2_147_483_647) % count;
const pick = (options) => options[below(options.length)];

const key = () => pick([KEYS[1], KEYS[1], ...KEYS]);
const prefix = () => pick(["p/", "p/q/"]);
const text = () => pick(["0", "1", "2", "3", "-2", "02", " ", "x"]);
const number = () => below(7) - 3;
const ttl = () => pick([10_000, 20_000]);
const lifetime = () => below(4) === 0 ? { ttl: ttl() } : {};

/** The calls, with the generators of their arguments. */
const CALLS = [
  ...Array(4).fill(["add", key, number, lifetime]),
  ...Array(2).fill(["append", key, text, lifetime]),
  ["put", key, text, lifetime],
  ["put", key, text, () => ({ ...lifetime(), keepTtl: true })],
  ["max", key, number, lifetime],
  ["setTtl", key, ttl],
  ["requireEquals", key, text],
  ["requireCountAtMost", prefix, () => below(4)],
  ...["get", "delete", "persist", "requireExists", "requireAbsent"].map((name) => [name, key]),
  ...["requireAtLeast", "requireAtMost"].map((name) => [name, key, number]),
  ...["getRange", "deleteRange", "requireEmpty"].map((name) => [name, prefix]),
];

class StepFailure extends Error {}

/** Returns a transaction that runs each call at once, on a Map of `{ text, ttl }`. */
function modelOf(keys) {
  const need = (holds) => void (holds || assert.fail(new StepFailure()));
  const integer = (key, absent = 0) => {
    if (!keys.has(key)) return absent;
    need(/^ *-?\d+ *$/.test(keys.get(key).text));
    return Number(keys.get(key).text);
  };
  const update = (key, value, { ttl }) => void keys.set(key, { text: `${value}`, ttl: keys.get(key)?.ttl ?? ttl });
  const setTtl = (key, ttl) => (need(keys.has(key)), void keys.set(key, { ...keys.get(key), ttl }));
  const within = (prefix) => KEYS.filter((key) => keys.has(key) && key.startsWith(prefix));
  const get = (key) => keys.has(key) ? { key, ...keys.get(key) } : null;
  return {
    get,
    getRange: (prefix) => within(prefix).map(get),
    put: (key, text, { ttl, keepTtl }) => keepTtl ? update(key, text, { ttl }) : void keys.set(key, { text, ttl }),
    delete: (key) => void keys.delete(key),
    deleteRange: (prefix) => within(prefix).forEach((key) => keys.delete(key)),
    add: (key, amount, options) => update(key, integer(key) + amount, options),
    max: (key, least, options) => update(key, Math.max(integer(key, least), least), options),
    append: (key, suffix, options) => update(key, (keys.get(key)?.text ?? "") + suffix, options),
    setTtl,
    persist: setTtl,
    requireExists: (key) => need(keys.has(key)),
    requireAbsent: (key) => need(!keys.has(key)),
    requireEquals: (key, text) => need(keys.get(key)?.text === text),
    requireAtLeast: (key, least) => need(integer(key) >= least),
    requireAtMost: (key, most) => need(integer(key) <= most),
    requireEmpty: (prefix) => need(within(prefix).length === 0),
    requireCountAtMost: (prefix, most) => need(within(prefix).length <= most),
  };
}

const describe = (result) => [result ?? []].flat().map(({ key, text }) => `${key}=${text}`);

/** Draws a program while it runs on `keys`. At most one step fails, so that no failure hides another. */
function drawProgram(keys) {
  const [model, mayFail] = [modelOf(keys), below(2) === 0];
  const program = { steps: [], results: [], fails: false };
  for (const length = 2 + below(6); program.steps.length < length;) {
    const [name, ...generators] = pick(CALLS);
    const args = generators.map((generate) => generate());
    try {
      program.results.push(describe(model[name](...args)));
    } catch (error) {
      if (!(error instanceof StepFailure)) throw error;
      if (!mayFail || program.fails) continue;
      program.fails = true;
    }
    program.steps.push([name, ...args]);
  }
  return program;
}

test("random programs agree with the sequential model", async (t) => {
  const { client } = await start(t, { flags: ["--shards", "2"] });
  for (let round = 0; round < PROGRAMS; round++) {
    const before = new Map(KEYS.filter(() => below(3)).map((key) => [key, { text: text(), ttl: lifetime().ttl }]));
    const puts = Array.from(before, ([key, { text, ttl }]) => ({ op: "put", key, value: text, ttl }));
    await client.commit({ writes: [{ op: "delete", prefix: "p/" }, ...puts] });
    const after = new Map(before);
    const { steps, results, fails } = drawProgram(after);
    const seen = [];
    const error = await client.transaction(async (tx) => {
      for (const [name, ...args] of steps) seen.push(describe(await tx[name](...args)));
    }, { retries: 0 }).catch((error) => error);

    const story = `${JSON.stringify([...before])} ${JSON.stringify(steps)}: ${error}`;
    const isFailure = error instanceof UnmetConditionError || ["not_an_integer", "key_not_found"].includes(error?.code);
    if (fails) assert.ok(isFailure, story);
    else assert.deepEqual([error, seen], [undefined, results], story);
    const toPair = ({ key, text, ttl }) => [key, { text, ttl: ttl && Math.ceil(ttl / 10_000) * 10_000 }];
    assert.deepEqual(new Map(await collect(client.entries(), toPair)), error ? before : after, story);
  }
});

test("bounds between additions, and steps after a put, need no read", async (t) => {
  const [options, requests] = intercept();
  const tx = (await start(t)).connect(options).begin();
  tx.add("n", 5);
  tx.requireAtLeast("n", 3);
  tx.add("n", -3);
  tx.put("m", "1");
  tx.append("m", "0");
  const { results } = await tx.commit();
  assert.deepEqual([requests.length, results.get("n").text, results.get("m").text], [1, "2", "10"]);
});

test("a value that the commit reads is checked, also if a step fails on it", async (t) => {
  const server = await start(t);
  for (const stale of ["1", "text"]) {
    await server.client.put("k", stale);
    const [options, requests] = intercept(async (_, send) => {
      if (requests.length === 2) await server.client.put("k", "5");
      return send();
    });
    await server.connect(options).transaction((tx) => (tx.add("k", 2), tx.append("k", "x")));
    assert.equal(await textOf(server.client, "k"), "7x");
  }
});

test("the last write decides the session of a key, and each write needs its own", async (t) => {
  const { client } = await start(t);
  const session = await client.session({ ttl: 3600 });
  const leave = (tx) => (tx.put("left", "1", { session }), tx.add("left"));
  await client.transaction((tx) => (leave(tx), tx.add("joined"), tx.add("joined", 1, { session })));
  await session.close();
  assert.deepEqual(await collect(client.keys(), ({ key }) => key), ["left"]);
  await assert.rejects(client.transaction(leave), UnmetConditionError);
});

test("steps can give a key both a ttl and a session", async (t) => {
  const { client } = await start(t);
  const session = await client.session({ ttl: 3600 });
  await client.transaction((tx) => {
    tx.put("a", "1", { ttl: 900 });
    tx.add("b", 1, { ttl: 900 });
    for (const key of "ab") tx.add(key, 1, { session });
    tx.put("c", "2", { ttl: 900, session });
  });
  assert.deepEqual(await collect(client.entries(), ({ text, ttl }) => ttl <= 900 && text), ["2", "2", "2"]);
  await session.close();
  assert.equal(await client.count(), 0);
});
