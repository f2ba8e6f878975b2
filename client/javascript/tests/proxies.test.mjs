// The client behind nginx and haproxy: with the configurations of the manual, and with common mistakes.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { readCases, runCase } from "./cases.mjs";
import { codeBlocks, eventually, listen, open, refusingEndpoint, start, temporaryFolder, textOf } from "./support.mjs";

const PROGRAMS = {
  nginx: {
    flags: (folder) => ["-e", "stderr", "-p", folder, "-c"],
    complete(text, socket) {
      const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${name};`);
      return `daemon off; master_process off; pid pid; error_log stderr; events {}
        http { access_log off; ${paths.join(" ")} ${text.replace("127.0.0.1:8000", `unix:${socket}`)} }`;
    },
  },
  haproxy: {
    flags: () => ["-n", "100", "-db", "-f"],
    complete: (text, socket) => text.replace("127.0.0.1:8000", socket),
  },
};

/**
 * Starts a proxy of the manual before one node that runs and one that is down, and returns its URL. Neither program
 * reports a free port, so it listens on a socket file behind a relay.
 */
async function startGateway(t, program, edit = (text) => text) {
  const [{ url }, down, folder] = [await start(t), await refusingEndpoint(t), await temporaryFolder(t)];
  const [text] = await codeBlocks("docs/operating/proxies.md", program);
  const [socket, file] = [join(folder, "socket"), join(folder, "configuration")];
  const { flags, complete } = PROGRAMS[program];
  const configuration = complete(edit(text), socket);
  await writeFile(file, configuration.replace("127.0.0.1:8081", new URL(url).host).replace("127.0.0.1:8082", down));
  const child = spawn(program, [...flags(folder), file], { stdio: ["ignore", "ignore", "pipe"] });
  await once(child, "spawn");
  t.after(() => child.kill("SIGKILL"));
  let log = "";
  child.stderr.on("data", (chunk) => log += chunk);
  await eventually(() => (assert.equal(child.exitCode, null, log), existsSync(socket)));
  const relay = createServer(
    { noDelay: true },
    (near) => near.pipe(connect(socket).on("error", () => near.destroy())).pipe(near),
  );
  return `http://${await listen(t, relay)}`;
}

for (const program of Object.keys(PROGRAMS)) {
  test(`odd keys, large values, locks and watches pass through ${program}`, async (t) => {
    const url = await startGateway(t, program);
    const cases = (await readCases("calls.json")).filter(({ name }) => /^keys with (slashes|characters)/.test(name));
    assert.equal(cases.length, 2);
    for (const client of [open(t, url), open(t, `${url}/db/`)]) {
      for (const one of cases) await runCase(client, one);
      const watch = await client.watch("big/");
      await client.put("big/1", "x".repeat(1e6));
      assert.equal((await watch.next()).value.changes[0].key, "big/1");
      assert.equal((await client.stat("big/1")).size, 1e6);
      assert.equal(await client.withLock("/lock/1", (lock) => lock.renew()), true);
      for (const key of program === "nginx" ? ["\0", "../../../a"] : []) await assert.rejects(client.get(key), /proxy/);
      await client.close();
    }
  });
}

test("a proxy that decodes slashes is named, and yields no other key", async (t) => {
  const client = open(t, await startGateway(t, "nginx", (text) => text.replace("//trandb;", "//trandb/;")));
  await client.put("config", "first");
  for (const key of ["/config", "./config", "a/../config", "config/", "user/1", "config/add"]) {
    await client.put(key, "second");
    for (const call of ["get", "stat", "lock"]) await assert.rejects(client[call](key), { code: "proxy_changes_path" });
  }
  assert.equal(await textOf(client, "config"), "first");
  await client.close();
});

test("stat has the size behind a proxy that compresses", async (t) => {
  const url = await startGateway(t, "nginx", (text) => text.replace("gzip off;", "gzip on; gzip_types *;"));
  for (const client of [open(t, url), open(t, url, { fetch })]) {
    const version = await client.put("page", "x".repeat(2000));
    assert.deepEqual(await client.stat("page"), { key: "page", version, size: 2000, ttl: undefined });
    await client.close();
  }
});
