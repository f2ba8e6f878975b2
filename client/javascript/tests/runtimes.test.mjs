// The scopes of locks and transactions outside Node.

import assert from "node:assert/strict";
import { test } from "node:test";
import { PATIENT, run, runModule, start } from "./support.mjs";

const prelude = (url) => `
  const { Client } = await import("./dist/index.js");
  const [client, other] = [0, 1].map(() => new Client("${url}", { ...${JSON.stringify(PATIENT)}, mayResend: false }));
  const write = async (name) => console.log(name, await client.put("k", "").then(() => "written", (error) => error.code));`;

test("Deno tells tasks apart", async () => {
  await run("deno", [
    "test",
    "--quiet",
    "--no-check",
    "--allow-all",
    "tests/guards.test.mjs",
    "tests/mistakes.test.mjs",
  ]);
});

test("await using guards its block", async (t) => {
  const program = `${prelude((await start(t)).url)}
    for (const isLost of [false, true]) {
      const { promise: ended, resolve: end } = Promise.withResolvers();
      let straggler;
      try {
        await using lock = await client.lock("lock");
        straggler = ended.then(() => write("straggler"));
        if (isLost) await other.delete("lock");
        await write("inside");
      } catch (error) {
        console.log(error.name);
      }
      await write("after");
      end();
      await straggler;
    }`;
  assert.deepEqual((await run("deno", ["eval", "--quiet", program])).trim().split("\n"), [
    ...["inside written", "after written", "straggler written"],
    ...["inside lock_lost", "LeaseEndedError", "after written", "straggler lock_lost"],
  ]);
});

test("in a browser, a lock guards the whole client", async (t) => {
  const program = `globalThis.document = {}; ${prelude((await start(t)).url)}
    const inner = await client.lock("inner");
    const lock = await client.lock("lock");
    await other.delete("lock");
    await write("holder");
    console.log(await inner.renew(), await inner.release(), await lock.release());
    await write("released");
    let lose, end;
    const lost = new Promise((resolve) => lose = resolve);
    const block = client.withLock("lock", () => new Promise((resolve) => (end = resolve, lose(other.delete("lock")))));
    await lost;
    await write("sibling");
    end();
    await block.catch((error) => console.log(error.name));
    await write("ended");
    await client.transaction(() => client.get("k")).catch((error) => console.log(error.name));
    await Promise.all([client.transaction((tx) => tx.get("k")), write("beside")]);`;
  assert.deepEqual((await runModule(program)).trim().split("\n"), [
    ...["holder lock_lost", "true true false", "released written"],
    ...["sibling lock_lost", "LeaseEndedError", "ended written", "InvalidArgumentError", "beside written"],
  ]);
});
