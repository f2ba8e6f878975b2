// Seeded mutations of the inputs of the fuzzer `event_stream`, as responses to a watch.

import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { readdirSync, readFileSync } from "node:fs";
import process from "node:process";
import { test } from "node:test";
import { TranDBError } from "trandb";
import { intercept, open } from "./support.mjs";

const CORPUS = new URL("../../../fuzz/corpus/event_stream/", import.meta.url);
const MUTATIONS = 200;
const JSON_VALUES = ["null", "1", "[]", "{}", '"x"', "[1]"];

let state = Number(process.env.PROPTEST_RNG_SEED ?? 1) % 2_147_483_646 + 1;
const below = (count) => (state = state * 48_271 % 2_147_483_647) % count;
const pick = (options) => options[below(options.length)];

/** Each character of the texts is a byte. */
function mutate(body, donor) {
  if (below(2) === 0) {
    // A string of JSON becomes another value, and the syntax stays right.
    const parts = body.split('"');
    const at = below(parts.length) | 1;
    return parts.slice(0, at).join('"') + pick(JSON_VALUES) + parts.slice(at + 1).join('"');
  }
  const [start, gift] = [below(body.length + 1), below(donor.length)];
  const insert = pick(["", String.fromCharCode(below(256)), donor.slice(gift, gift + below(40))]);
  return body.slice(0, start) + insert + body.slice(start + below(8));
}

/** Returns the events before the first error. Only the first request gets the body. */
async function eventsOf(t, body, initial, piece) {
  const pieces = body.match(new RegExp(`[^]{1,${piece}}`, "g")) ?? [];
  const stream = ReadableStream.from(pieces.map((text) => Buffer.from(text, "latin1")));
  const responses = [new Response(stream, { headers: { "content-type": "text/event-stream" } })];
  const [options] = intercept(() => responses.pop() ?? new Response("", { status: 400 }));
  const events = [];
  await assert.rejects(async () => {
    for await (const event of await open(t, "db.invalid:1", options).watch("", { initial })) {
      assert.equal(event.cursor !== "", ["synced", "changes"].includes(event.kind), body);
      events.push(event);
    }
  }, TranDBError);
  return events;
}

test("events do not depend on how the bytes arrive", async (t) => {
  const corpus = readdirSync(CORPUS).sort().map((name) => readFileSync(new URL(name, CORPUS), "latin1"));
  const inputs = [...corpus, ...Array.from({ length: MUTATIONS }, () => mutate(pick(corpus), pick(corpus)))];
  const counts = await Promise.all(inputs.map(async (data) => {
    // As in the fuzzer, the first byte chooses the kind of the watch and the size of the pieces.
    const [choice, body] = [data.charCodeAt(0) || 0, data.slice(1)];
    const whole = await eventsOf(t, body, choice % 3 === 1, body.length + 1);
    assert.deepEqual(await eventsOf(t, body, choice % 3 === 1, Math.floor(choice / 3) % 16 + 1), whole, body);
    return whole.length;
  }));
  assert.ok(counts.reduce((sum, count) => sum + count) > MUTATIONS / 2);
});
