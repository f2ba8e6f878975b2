import assert from "node:assert/strict";
import { test } from "node:test";
import { compareKeys, InvalidArgumentError, key, parseKey } from "trandb";
import { readCases, runCase } from "./cases.mjs";
import { start } from "./support.mjs";

test("the calls that all clients share", async (t) => {
  const { client } = await start(t);
  for (const one of await readCases("calls.json")) await t.test(one.name, () => runCase(client, one));
});

test("tuple keys match the shared vectors", async () => {
  const { ordered, invalid_parts, invalid_keys } = await readCases("tuple-keys.json");
  const toInteger = (digits) => Number.isSafeInteger(Number(digits)) ? Number(digits) : BigInt(digits);
  const toPart = (part) => part?.integer ? toInteger(part.integer) : part;
  for (const row of ordered) {
    assert.equal(key(...row.parts.map(toPart)), row.key);
    assert.deepEqual(parseKey(row.key), row.parts.map(toPart));
  }
  assert.deepEqual(ordered.toSorted((a, b) => compareKeys(a.key, b.key)), ordered);
  for (const part of invalid_parts) assert.throws(() => key(toPart(part)), InvalidArgumentError);
  for (const text of invalid_keys) assert.throws(() => parseKey(text), InvalidArgumentError, text);
});
