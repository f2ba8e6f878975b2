// Servers, proxies and other means of the tests.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import process from "node:process";
import { setImmediate as nextTask, setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Client } from "trandb";
import { startTestServer } from "trandb/testing";

export const PACKAGE = join(import.meta.dirname, "..");
export const ROOT = join(PACKAGE, "../..");

process.env.TRANDB_SERVER ||= resolve(ROOT, process.env.CARGO_TARGET_DIR ?? "target", "debug/trandb-server");

/** Only a failing test waits this long. */
export const PATIENCE_MS = 120_000;

/** The options with which a slow machine causes no failure. */
export const PATIENT = { timeoutMs: PATIENCE_MS, retries: 30 };

/** The option for stubs that expect a write as their first request. It turns off the read before a first write. */
export const STUBBED = { database: "any" };

export function start(t, { client, ...options } = {}) {
  return startTestServer(t, { ...options, client: { ...PATIENT, ...client } });
}

/** Returns a client that closes after the test. */
export function open(t, endpoints, options) {
  const client = new Client(endpoints, { ...PATIENT, ...options });
  t.after(() => client.close());
  return client;
}

/** Runs a program, and returns its output. */
export async function run(program, args, options) {
  // Without this variable a nested `node:test` would report to this process.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, ...options?.env };
  return (await promisify(execFile)(program, args, { cwd: PACKAGE, timeout: 2 * PATIENCE_MS, ...options, env })).stdout;
}

/** Runs a module in a new Node process. It must end by itself. */
export function runModule(code, options) {
  return run(process.execPath, ["--input-type=module", "--eval", code], options);
}

/** Runs the command `trandb`, which lies beside the server. */
export function trandb(...args) {
  return run(join(dirname(process.env.TRANDB_SERVER), "trandb"), args);
}

export async function temporaryFolder(t) {
  const folder = await mkdtemp(join(tmpdir(), "trandb-test-"));
  t.after(() => rm(folder, { recursive: true, force: true, maxRetries: 10 }));
  return folder;
}

/** Returns the blocks of a page in one language. */
export async function codeBlocks(path, language = "js") {
  const page = await readFile(join(ROOT, path), "utf8");
  return Array.from(page.matchAll(new RegExp("^```" + language + "\n(.*?)^```$", "gms")), ([, code]) => code);
}

export async function eventually(condition) {
  const deadline = performance.now() + PATIENCE_MS;
  while (!await condition()) {
    assert.ok(performance.now() < deadline, `never held: ${condition}`);
    await sleep(50);
  }
}

export async function collect(items, map = (item) => item) {
  const all = [];
  for await (const item of items) all.push(map(item));
  return all;
}

export function times(count, make) {
  return Promise.all(Array.from({ length: count }, (_, index) => make(index)));
}

export function putAll(client, keys, value = "") {
  return client.commit({ writes: keys.map((key) => ({ op: "put", key, value })) });
}

export async function textOf(client, key) {
  return (await client.get(key))?.text ?? null;
}

export function aborted(signal) {
  return eventually(() => signal.aborted);
}

/** Listens on a free port until the test ends, and returns `host:port`. */
export async function listen(t, server) {
  const sockets = new Set();
  server.on("connection", (socket) => sockets.add(socket.on("error", () => {})));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close();
    sockets.forEach((socket) => socket.destroy());
  });
  return `127.0.0.1:${server.address().port}`;
}

/** Returns an endpoint that refuses connections. A connected socket holds its port, so nothing else listens there. */
export async function refusingEndpoint(t) {
  const port = Number((await listen(t, createServer())).split(":")[1]);
  const socket = connect({ host: "127.0.0.1", port, localAddress: "127.0.0.1" }).on("error", () => {});
  await once(socket, "connect");
  return `127.0.0.1:${socket.localPort}`;
}

/** Starts three nodes in memory, and returns the `endpoint`, the `pid` and the function `kill` of each. */
export async function startCluster(t) {
  // A server can share a port that only a connected socket holds.
  const [endpoints, peers] = await times(2, () => times(3, () => refusingEndpoint(t)));
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("TRANDB_")));
  return await times(3, async (index) => {
    const endpoint = endpoints[index];
    const flags = ["--name", `n${index}`, "--listen", endpoint, "--peer-listen", peers[index], "--shards", "2"];
    flags.push("--peers", peers.join(), "--bootstrap-expect", "3", "--in-memory");
    const node = spawn(process.env.TRANDB_SERVER, flags, { env, stdio: "ignore" });
    const exit = once(node, "exit");
    const kill = async () => {
      node.kill("SIGKILL");
      await exit;
    };
    t.after(kill);
    await eventually(() => isReady(endpoint));
    return { endpoint, pid: node.pid, kill };
  });
}

export function isReady(endpoint) {
  return fetch(`http://${endpoint}/readyz`).then(({ ok }) => ok, () => false);
}

/** Starts a TCP proxy to a server. While it is down, it breaks all connections. */
export async function startProxy(t, url) {
  const sockets = new Set();
  let isDown = false;
  const endpoint = await listen(
    t,
    createServer((near) => {
      if (isDown) return near.destroy();
      const far = connect(Number(new URL(url).port), "127.0.0.1");
      sockets.add(near.on("close", () => far.destroy()));
      near.pipe(far.on("error", () => near.destroy())).pipe(near);
    }),
  );
  const setDown = (down) => {
    isDown = down;
    if (down) sockets.forEach((socket) => socket.destroy());
  };
  return { endpoint, setDown };
}

/**
 * Returns the options of a client whose requests go through `handle(request, send)`, and the list of those requests.
 * A request has `path`, `init` and the parsed `body`. `send` takes changes of `init`.
 */
export function intercept(handle = (_, send) => send()) {
  const requests = [];
  const fetch = (url, init) => {
    const request = { path: new URL(url).pathname, init, body: init.body && JSON.parse(init.body) };
    requests.push(request);
    return Promise.resolve(handle(request, (changes) => globalThis.fetch(url, { ...init, ...changes })));
  };
  return [{ ...STUBBED, fetch, mayResend: false }, requests];
}

/** Returns an error response of the server. */
export function problem(status, code, fields, headers) {
  const body = { status, code, detail: "", outcome: "not_committed", retryable: status >= 500, ...fields };
  return Response.json(body, { status, headers: { "content-type": "application/problem+json", ...headers } });
}

/** Lets a request reach the server, and loses its response. */
export async function loseResponse(send) {
  await (await send()).arrayBuffer();
  throw new TypeError("the connection broke");
}

/** Lets the wall clock run ahead of the monotonic one, as a suspend of the machine does. */
export function suspender(t) {
  const { now } = Date;
  let aheadMs = 0;
  t.mock.method(Date, "now", () => now() + aheadMs);
  return (seconds) => aheadMs += seconds * 1000;
}

/** Stops the client's clock and timers, and returns the function that advances them. */
export function stopTime(t) {
  let time = 0;
  t.mock.method(performance, "now", () => time);
  t.mock.timers.enable({ apis: ["setTimeout"] });
  return async (stepMs) => {
    // Bytes that were written before the step arrive first.
    for (let turn = 0; turn < 10; turn++) await nextTask();
    time += stepMs;
    t.mock.timers.tick(stepMs);
  };
}
