import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { open, PATIENT, refusingEndpoint, run, start, temporaryFolder, textOf, times, trandb } from "./support.mjs";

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

test("Deno takes the same certificates, and its watches block no call", async (t) => {
  const [endpoint, options] = await startSecured(t);
  const program = `
    import { Client } from "./dist/index.js";
    await using client = new Client("${endpoint}", ${JSON.stringify({ ...PATIENT, ...options })});
    const watches = [];
    while (watches.length < 256) watches.push(await client.watch("app/quiet"));
    await client.put("app/1", "Ada");
    console.log((await client.get("app/1")).text);`;
  assert.equal(await run("deno", ["eval", "--quiet", program]), "Ada\n");
});

test("large writes at once succeed over TLS", async (t) => {
  const client = open(t, ...await startSecured(t));
  await times(12, (index) => client.put(`app/${index}`, "x".repeat(1e6)));
  assert.equal(await client.count("app/"), 12);
});

test("Deno sends nothing to HTTP_PROXY", async (t) => {
  const [{ url }, proxy] = [await start(t), `http://${await refusingEndpoint(t)}`];
  const program = `
    import { Client } from "./dist/index.js";
    console.log(String(await new Client("${url}", ${JSON.stringify({ ...PATIENT, retries: 0 })}).add("n")));`;
  const env = { HTTP_PROXY: proxy, http_proxy: proxy, NO_PROXY: "", no_proxy: "" };
  assert.equal(await run("deno", ["eval", "--quiet", program], { env }), "1\n");
});
