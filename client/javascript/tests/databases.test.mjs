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
  eventually,
  isReady,
  loseResponse,
  open,
  PATIENT,
  problem,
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

async function startEmpty(t, endpoint) {
  const server = spawn(process.env.TRANDB_SERVER, ["--in-memory", "--listen", endpoint], { env: {}, stdio: "ignore" });
  t.after(() => server.kill("SIGKILL"));
  await eventually(() => isReady(endpoint));
  return server;
}

/** Starts a server. Returns its endpoint, and the function that replaces it with an empty one. */
async function startLosable(t) {
  const endpoint = await refusingEndpoint(t);
  const first = await startEmpty(t, endpoint);
  const loseVolume = async () => {
    first.kill("SIGKILL");
    await once(first, "exit");
    await startEmpty(t, endpoint);
  };
  return [endpoint, loseVolume];
}

async function databaseAt(url) {
  return (await (await fetch(`${url}/cluster`)).json()).database;
}

/** Lets a request reach its server, and never responds. */
async function holdResponse(send) {
  await (await send()).arrayBuffer();
  return new Promise(() => {});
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

test("a session ends at another database", async (t) => {
  const [own, other] = await times(2, () => start(t));
  let isMoved = false;
  const client = open(
    t,
    own.url,
    through((url, _, init) => fetch(isMoved ? url.replace(own.url, other.url) : url, init)),
  );
  const session = await client.session({ ttl: 6 });
  isMoved = true;
  await aborted(session.signal);
  assert.match(session.signal.reason.message, /is lost: 421 wrong_database/);
});

const WORKERS = {
  "a queue's worker": (client, work) => client.queue("jobs").work(work, { concurrency: 2 }),
  "a periodic job": (client, work) => client.every("report", 1, work),
};

for (const [name, startWorker] of Object.entries(WORKERS)) {
  test(`${name} ends at another database`, async (t) => {
    const warn = t.mock.method(console, "warn", () => {});
    const [endpoint, loseVolume] = await startLosable(t);
    const client = open(t, endpoint);
    await client.get("k");
    const worker = startWorker(client, () => {});
    await loseVolume();
    await eventually(() => warn.mock.calls.some((call) => /has stopped.*wrong_database/.test(call.arguments[0])));
    await assert.rejects(worker.wait(), WRONG_DATABASE);
    assert.equal(await worker.stop(), true);
  });

  test(`${name} outlasts the refusal of another client`, async (t) => {
    t.mock.method(console, "warn", () => {});
    const { url, client } = await start(t);
    const stranger = open(t, url, { database: "0".repeat(16) });
    let runs = 0;
    await client.queue("jobs").push(1);
    const worker = startWorker(client, () => (runs++, stranger.get("k")));
    await eventually(() => runs > 1);
    await Promise.all([worker.wait(), worker.stop()]);
  });
}

test("concurrent first reads stay with one database", async (t) => {
  const [own, other] = await times(2, () => start(t));
  for (const method of ["get", "stat", "watch"]) {
    let requests = 0;
    const delayFirst = async (url, send, init) => {
      if (requests++ > 0) return send();
      await client.get("k");
      return fetch(url.replace(own.url, other.url), init);
    };
    const client = open(t, own.url, through(delayFirst));
    await assert.rejects(client[method]("k"), WRONG_DATABASE);
  }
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

test("a silent write outlasts the refusal of its hedge", async (t) => {
  const [own, other] = await times(2, () => start(t));
  let status;
  const pauseFirst = async (url, send) => {
    if (url.startsWith(own.url)) return eventually(() => status).then(() => sleep(200)).then(send);
    const response = await send();
    status ??= response.status;
    return response;
  };
  const options = { ...through(pauseFirst), database: await databaseAt(own.url) };
  assert.equal(await open(t, [own.url, other.url], options).add("n"), 1n);
  assert.deepEqual([status, await textOf(own.client, "n"), await other.client.count()], [421, "1", 0]);
});

test("a read precedes the first write, unless the client has its database", async (t) => {
  const { url } = await start(t);
  const id = await databaseAt(url);
  const requestsOf = async (call, database) => {
    const requests = [];
    const record = (target, send, init) => {
      requests.push(`${new URL(target).pathname === "/limits" ? "read" : "write"} ${init.headers[HEADER]}`);
      return send();
    };
    const client = open(t, url, { ...through(record), database });
    await call(client);
    await client.close();
    return [...new Set(requests)];
  };
  for (const call of [(db) => db.add("n"), (db) => db.abort(newId()), (db) => db.session()]) {
    assert.deepEqual(await requestsOf(call), ["read ?", `write ${id}`]);
    assert.deepEqual(await requestsOf(call, id), [`write ${id}`]);
    assert.deepEqual(await requestsOf(call, "any"), ["write undefined"]);
  }
});

test("a server that names no database is asked once", async (t) => {
  const [{ url }, requests] = [await start(t), []];
  const dropHeader = (target, send, init) => {
    requests.push(`${new URL(target).pathname} ${init.headers[HEADER]}`);
    delete init.headers[HEADER];
    return send();
  };
  const client = open(t, url, through(dropHeader));
  assert.deepEqual([await client.add("n"), await client.add("n")], [1n, 2n]);
  assert.deepEqual(requests.slice(0, 3), ["/limits ?", "/transactions ?", "/transactions ?"]);
  await client.close();
});

test("a write does not happen if its read fails or is cancelled", async (t) => {
  const [{ url }, paths, controller] = [await start(t), [], new AbortController()];
  const cases = [
    [loseResponse, "UnavailableError"],
    [() => problem(503, "not_ready"), "UnavailableError"],
    [(send) => (controller.abort(), holdResponse(send)), "AbortError"],
  ];
  for (const [fault, name] of cases) {
    const fail = async (target, send) => (paths.push(new URL(target).pathname), await fault(send));
    const client = open(t, url, { ...through(fail), mayResend: true });
    await assert.rejects(client.add("n", 1, { signal: controller.signal }), { name });
    await client.close();
  }
  assert.deepEqual(paths, Array(3).fill("/limits"));
});

test("a stranger at the address of a member shares no write", async (t) => {
  const nodes = await startCluster(t);
  const endpoints = nodes.map(({ endpoint }) => endpoint);
  await nodes[0].kill();
  await startEmpty(t, endpoints[0]);
  const delayStranger = async (url, send) => {
    const response = await send();
    return new URL(url).host === endpoints[0] && response.ok ? holdResponse(() => response) : response;
  };
  const client = open(t, endpoints, { ...through(delayStranger), retries: PATIENT.retries });
  assert.equal(await client.add("n"), 1n);
  assert.equal(await open(t, endpoints[0]).get("n"), null);
  await client.close();
});

test("a balancer before two databases applies a write once", async (t) => {
  const [own, other] = await times(2, () => start(t));
  let requests = 0;
  const balance = (url, send, init) =>
    requests++ === 0 ? holdResponse(() => fetch(url.replace(own.url, other.url), init)) : send();
  const client = open(t, own.url, { ...through(balance), retries: 1 });
  assert.equal(await client.add("n"), 1n);
  assert.deepEqual([await textOf(own.client, "n"), await other.client.count()], ["1", 0]);
  await client.close();
});

test("a first write passes a paused node under another name", async (t) => {
  const nodes = await startCluster(t);
  process.kill(nodes[0].pid, "SIGSTOP");
  const client = open(t, nodes.map(({ endpoint }) => endpoint.replace("127.0.0.1", "[::ffff:127.0.0.1]")));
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
