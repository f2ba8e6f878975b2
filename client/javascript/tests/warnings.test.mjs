// The warnings of wrong programs. A process prints each kind once, so each program has its own process.

import assert from "node:assert/strict";
import process from "node:process";
import { test } from "node:test";
import { PATIENT, run, start } from "./support.mjs";

/** Runs `code` with a `client` in Node, and returns its lines of output. They include the warnings. */
async function linesOf(t, code) {
  const { url } = await start(t);
  const program = `
    import { Client } from "./dist/index.js";
    console.warn = console.log;
    const client = new Client("${url}", ${JSON.stringify(PATIENT)});
    ${code}`;
  return (await run(process.execPath, ["--expose-gc", "--input-type=module", "--eval", program])).split("\n").filter(
    Boolean,
  );
}

test("a dropped transaction with writes causes a warning", async (t) => {
  const right = `
    await client.begin().get("read");
    client.begin().requireAbsent("condition");
    for (const end of ["commit", "rollback"]) {
      const tx = client.begin();
      tx.put(end, "");
      await tx[end]();
    }
    await client.transaction((tx) => (tx.put("thrown", ""), Promise.reject(new Error()))).catch(() => {});`;
  const collect = `
    let hasWarned = false;
    console.warn = (text) => (hasWarned = true, console.log(text));
    for (let round = 0; round < 100 && !hasWarned; round++) await new Promise((next) => (gc(), setTimeout(next)));`;
  for (
    const [wrong, place] of [
      ['globalThis.tx = client.begin(); tx.put("lost", "");', 1],
      ['globalThis.tx = client.begin(); tx.deleteRange("lost"); await client.close();', 0],
      [`(() => client.begin().add("lost"))(); ${collect}`, 0],
    ]
  ) {
    const lines = await linesOf(t, `${right} ${wrong} console.log("end");`);
    assert.equal(lines.length, 2, wrong);
    assert.match(lines[place], /dropped with its write of .*"lost"/);
  }
});

test("text that has lost bytes causes a warning", async (t) => {
  const code = `
    await client.putMany({ valid: "\\ufffd", latin: Uint8Array.of(0xfc) });
    for (const key of ["valid", "latin"]) (await client.get(key)).text;`;
  assert.match((await linesOf(t, code)).join("\n"), /^.*"latin" is not UTF-8.*$/);
});
