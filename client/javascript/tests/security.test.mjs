import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { open, run, start, temporaryFolder, textOf, trandb } from "./support.mjs";

/** Starts a server with TLS and a token for `app/`. Returns its `host:port`, and the options of a client. */
async function startSecured(t) {
  const folder = await temporaryFolder(t);
  const file = (name) => join(folder, name);
  await trandb("certs", folder);
  const token = await trandb("token", "new", "--read", "app/", "--write", "app/", "--append", file("tokens"));
  const flags = ["--tls-cert", file("server.pem"), "--tls-key", file("server.key"), "--tokens", file("tokens")];
  const { url } = await start(t, { flags });
  return [url.replace("https://", ""), { token, tls: { ca: await readFile(file("ca.pem"), "utf8") } }];
}

test("a token has its rights over TLS", async (t) => {
  const [endpoint, options] = await startSecured(t);
  const client = open(t, endpoint, options);
  const watch = await client.watch("app/");
  await client.put("app/1", "Ada");
  assert.equal(await textOf(client, "app/1"), "Ada");
  assert.equal((await watch.next()).value.changes[0].text, "Ada");
  await assert.rejects(client.put("other", ""), { code: "forbidden", outcome: "not_committed" });
  await assert.rejects(open(t, endpoint, { tls: options.tls }).get("app/1"), { code: "unauthorized" });
});

test("an unknown authority is refused before anything is sent", async (t) => {
  const [endpoint, { token }] = await startSecured(t);
  const client = open(t, `https://${endpoint}`, { token, retries: 0 });
  await assert.rejects(client.put("app/1", ""), { outcome: "not_committed", message: /certificate/ });
});

test("Deno takes the same certificates", async (t) => {
  const [endpoint, options] = await startSecured(t);
  const program = `
    import { Client } from "./dist/index.js";
    await using client = new Client("${endpoint}", ${JSON.stringify(options)});
    await client.put("app/1", "Ada");
    console.log((await client.get("app/1")).text);`;
  assert.equal(await run("deno", ["eval", "--quiet", program]), "Ada\n");
});
