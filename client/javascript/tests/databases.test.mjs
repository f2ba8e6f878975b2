// A client stays with its database, and encrypts its token for other machines.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import process from "node:process";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, newId } from "trandb";
import {
  aborted,
  databaseAt,
  eventually,
  isReady,
  loseResponse,
  open,
  PATIENT,
  refusingEndpoint,
  run,
  runModule,
  start,
  startCluster,
  textOf,
  times,
} from "./support.mjs";

const HEADER = "trandb-database";
const WRONG_DATABASE = { name: "TranDBError", code: "wrong_database", outcome: "not_committed", retryable: false };

/** Starts a server. Returns its endpoint, and the function that replaces it with an empty one. */
async function startLosable(t) {
  const endpoint = await refusingEndpoint(t);
  const startEmpty = async () => {
    const server = spawn(process.env.TRANDB_SERVER, ["--in-memory", "--listen", endpoint], {
      env: {},
      stdio: "ignore",
    });
    t.after(() => server.kill("SIGKILL"));
    await eventually(() => isReady(endpoint));
    return server;
  };
  const first = await startEmpty();
  const loseVolume = async () => {
    first.kill("SIGKILL");
    await once(first, "exit");
    await startEmpty();
  };
  return [endpoint, loseVolume];
}

/** Returns the options of a client whose requests go through `handle(url, send, init)`. */
function through(handle) {
  return { mayResend: false, retries: 0, fetch: (url, init) => handle(url, () => fetch(url, init), init) };
}

for (const [name, options] of Object.entries({ "node:http": {}, fetch: { fetch } })) {
  test(`a server that has lost its volume is refused, by ${name}`, async (t) => {
    const [endpoint, loseVolume] = await startLosable(t);
    const client = open(t, endpoint, options);
    const watch = await client.watch();
    await loseVolume();
    await assert.rejects(watch.next(), WRONG_DATABASE);
    for (const method of ["add", "get", "stat", "watch", "tryLock"]) {
      await assert.rejects(client[method]("paid"), { ...WRONG_DATABASE, message: /^(?!.*attempts)/ });
    }
    await assert.rejects(client.stale().get("paid"), WRONG_DATABASE);
    assert.equal(await open(t, endpoint).add("paid"), 1n);
  });
}

test("a session ends and a worker warns at another database", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const [own, other] = await times(2, () => start(t));
  let isMoved = false;
  const client = open(
    t,
    own.url,
    through((url, _, init) => fetch(isMoved ? url.replace(own.url, other.url) : url, init)),
  );
  const session = await client.session({ ttl: 6 });
  isMoved = true;
  client.queue("jobs").work(() => {});
  await aborted(session.signal);
  assert.match(session.signal.reason.message, /is lost: 421 wrong_database/);
  await eventually(() => warn.mock.calls.some((call) => /will try again.*wrong_database/.test(call.arguments[0])));
});

test("a reset keeps the database", async (t) => {
  const server = await start(t);
  await server.client.add("n");
  await server.reset();
  assert.equal(await server.client.add("n"), 1n);
});

test("a client learns its database from any response", async (t) => {
  const [server, headers] = [await start(t), []];
  const client = open(t, server.url, through((_, send, init) => (headers.push(init.headers[HEADER]), send())));
  assert.equal(await client.get("missing"), null);
  await client.add("n");
  await client.close();
  const id = await databaseAt(server.url);
  assert.deepEqual(headers, ["?", id, id]);
});

test("an id selects the database", async (t) => {
  const [own, other] = await times(2, () => start(t));
  const [endpoints, database] = [[other.url, own.url], await databaseAt(own.url)];
  assert.equal(await open(t, endpoints, { database, retries: 0 }).add("n"), 1n);
  assert.equal((await open(t, endpoints, { database, retries: 0 }).stat("n")).size, 1);
  const program = `
    import { Client } from "./dist/index.js";
    console.log(await new Client(undefined, ${JSON.stringify(PATIENT)}).add("n").catch(({ code }) => code));`;
  const env = { TRANDB_ENDPOINT: other.url, TRANDB_DATABASE: database };
  assert.equal(await runModule(program, { env }), "wrong_database\n");
  assert.equal(await run("deno", ["eval", "--quiet", program], { env }), "wrong_database\n");
  assert.equal(await other.client.count(), 0);
});

test("any accepts each database", async (t) => {
  const [endpoint, loseVolume] = await startLosable(t);
  const client = open(t, endpoint, { database: "any" });
  await client.get("n");
  await loseVolume();
  assert.equal(await client.add("n"), 1n);
});

test("an invalid database is refused", () => {
  for (const database of ["", "orders", "?", "0123456789abcdef\n", 1234567890123456]) {
    assert.throws(() => new Client("db:1", { database }), { name: "InvalidArgumentError", message: /16 hex digits/ });
  }
});

test("an outage beside another database is an outage", async (t) => {
  const endpoints = [await refusingEndpoint(t), (await start(t)).url];
  for (const retries of [0, 1]) {
    const write = open(t, endpoints, { database: "0".repeat(16), retries }).add("n");
    await assert.rejects(write, { name: "UnavailableError", code: undefined, message: /ECONNREFUSED.*wrong_database/ });
  }
});

test("a silent first write outlasts the refusal of its hedge", async (t) => {
  const [own, other] = await times(2, () => start(t));
  let status;
  const pauseFirst = async (url, send) => {
    if (url.startsWith(own.url)) return eventually(() => status).then(() => sleep(200)).then(send);
    const response = await send();
    status ??= response.status;
    return response;
  };
  assert.equal(await open(t, [own.url, other.url], through(pauseFirst)).add("n"), 1n);
  assert.deepEqual([status, await textOf(own.client, "n"), await other.client.count()], [421, "1", 0]);
});

test("another database never settles a first write", async (t) => {
  const [own, other] = await times(2, () => start(t));
  const [headers, id] = [new Set(), newId()];
  let isCut = true;
  const cutFirst = (url, send, init) => {
    if (url.startsWith(own.url)) return isCut ? loseResponse(send) : send();
    headers.add(init.headers[HEADER]);
    return send();
  };
  const client = open(t, [own.url, other.url], through(cutFirst));
  const add = () => client.add("n", 1, { id });
  for (const call of [add, add, () => client.abort(id), () => client.outcome(id)]) {
    await assert.rejects(call, { name: "UnknownOutcomeError" });
  }
  isCut = false;
  assert.equal(await client.abort(id), "committed");
  assert.deepEqual([...headers], [own.url.replace("http://", "at ")]);
  assert.deepEqual([await textOf(own.client, "n"), await other.client.count()], ["1", 0]);
});

test("a first write goes on if its first response names the database", async (t) => {
  const { url } = await start(t);
  // Two names of a single server stand for two proxies.
  const failFirst = (target, send, init) => {
    if (target.startsWith(url)) init.headers["trandb-test"] = "outcome=unknown";
    return send();
  };
  assert.equal(await open(t, [url, url.replace("127.0.0.1", "localhost")], through(failFirst)).add("n"), 1n);
});

test("a first write passes a paused node", async (t) => {
  const nodes = await startCluster(t);
  process.kill(nodes[0].pid, "SIGSTOP");
  const client = open(t, nodes.map(({ endpoint }) => endpoint));
  assert.equal(await client.add("n"), 1n);
  await client.close();
});

test("a token makes https the default for other machines", async (t) => {
  const schemeOf = async (endpoint, token) => {
    let requested;
    const record = (url) => (requested = url, Promise.reject(new TypeError("refused by the test")));
    await assert.rejects(open(t, endpoint, { ...through(record), token }).get("k"));
    const { protocol, port } = new URL(requested);
    assert.equal(port, protocol === "https:" ? "80" : "");
    return protocol;
  };
  for (const host of ["db", "10.0.0.1", "[fd00::1]", "localhost.example", "127.example", "mylocalhost"]) {
    const schemes = [schemeOf(`${host}:80`, "secret"), schemeOf(`${host}:80`), schemeOf(`http://${host}:80`, "secret")];
    assert.deepEqual(await Promise.all(schemes), ["https:", "http:", "http:"], host);
  }
  for (const host of ["localhost", "db.LOCALHOST", "127.0.0.1", "127.8.9.1", "[::1]"]) {
    assert.equal(await schemeOf(`${host}:80`, "secret"), "http:", host);
  }
});

test("TLS at a plain server names the way out", async (t) => {
  const { url } = await start(t);
  const program = `
    import { Client } from "./dist/index.js";
    const client = new Client("${url.replace("http:", "https:")}", ${JSON.stringify({ ...PATIENT, retries: 0 })});
    console.log(await client.put("k", "").catch(String));`;
  for (const message of [await runModule(program), await run("deno", ["eval", "--quiet", program])]) {
    assert.ok(message.startsWith("UnavailableError") && message.includes(`write ${url},`), message);
  }
});
