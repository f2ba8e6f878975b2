// Runs the cases that all clients share. client/cases/README.md has their format.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { collect, ROOT } from "./support.mjs";

const KINDS = {
  InvalidArgumentError: "invalid_argument",
  UnmetConditionError: "unmet_condition",
  LeaseEndedError: "lost",
};

export async function readCases(name) {
  return JSON.parse(await readFile(join(ROOT, "client/cases", name), "utf8"));
}

/** Runs a case of `calls.json`. It deletes all keys first. */
export async function runCase(client, { before, steps, after }) {
  await client.deleteRange("", { all: true });
  for (const [key, value] of Object.entries(before)) await client.put(key, value.text ?? value, { ttl: value.ttl });
  await runSteps(client, steps);
  const found = await collect(client.entries(), ({ key, text, ttl }) => {
    const expected = after[key]?.ttl;
    return [key, ttl === undefined ? text : { text, ttl: ttl > expected / 2 && ttl <= expected ? expected : ttl }];
  });
  assert.deepEqual(Object.fromEntries(found), after);
}

async function runSteps(target, steps, lock) {
  for (const step of steps) {
    const [running, name] = [runStep(target, step, lock), JSON.stringify(step)];
    if (step.fails) await assert.rejects(running, (error) => (KINDS[error.name] ?? error.code) === step.fails, name);
    else if ("returns" in step) assert.deepEqual(await running, step.returns, name);
    else await running;
  }
}

async function runStep(target, { call, args, steps, ttl, keep_ttl: keepTtl, id, after, limit }, lock) {
  const given = Object.entries({ ttl, keepTtl, id, after, limit }).filter(([, value]) => value !== undefined);
  if (call === "transaction") return target.transaction((tx) => runSteps(tx, steps, lock));
  if (call === "with_lock") return target.withLock(...args, (lock) => runSteps(target, steps, lock));
  if (call === "require_lock") return target.requireLock(lock);
  if (call === "try_lock") return await target.tryLock(...args) !== null;
  if (call === "put_if_absent") return target.put(...args, { ifVersion: null });
  const method = call.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  const result = await target[method](...args, given.length > 0 ? Object.fromEntries(given) : undefined);
  if (call === "folder_page") return { ...result, keys: result.keys.map(({ key }) => key) };
  if (result instanceof Uint8Array) return new TextDecoder().decode(result);
  return typeof result === "bigint" ? Number(result) : result;
}
