// Measures the CPU time of the client's calls, and of the same requests by plain `node:http`.
//
//     node cost.mjs URL CALLS ROUNDS
//
// It prints JSON for `just bench clients`: for each call and round, the microseconds of the client and of the baseline.

import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { randomUUID } from "node:crypto";
import http from "node:http";
import { Client } from "../dist/index.js";

const VALUE = "x".repeat(128);
/** V8 compiles in the background during the first thousands of calls. */
const WARM_UP_ROUNDS = 10;

const { origin, hostname: host, port } = new URL(process.argv[2]);
const [calls, rounds] = process.argv.slice(3).map(Number);
const client = new Client(origin);
const agent = new http.Agent({ keepAlive: true });

function request(method, path, body, headers) {
  return new Promise((resolve, reject) => {
    http.request({ host, port, method, path, agent, headers }, (response) => {
      const parts = [];
      response.on("data", (part) => parts.push(part)).on("end", () => {
        if (response.statusCode < 300) resolve({ body: Buffer.concat(parts), etag: response.headers.etag });
        else reject(new Error(`${method} ${path} has the status ${response.statusCode}`));
      });
    }).on("error", reject).end(body);
  });
}

async function readAndWrite(tx) {
  await tx.get("a");
  tx.put("a", VALUE);
  tx.put("b", VALUE);
}

async function plainCommit(keys, checks) {
  const writes = keys.map((key) => ({ op: "put", key, text: VALUE }));
  const body = JSON.stringify({ id: randomUUID(), checks, writes });
  return JSON.parse((await request("POST", "/transactions", body, { "content-type": "application/json" })).body);
}

async function plainTransaction() {
  const version = JSON.parse((await request("GET", "/keys/a")).etag);
  return await plainCommit(["a", "b"], [{ key: "a", version }]);
}

async function microsecondsPerCall(call) {
  const before = process.cpuUsage();
  for (let i = 0; i < calls; i++) await call();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / calls;
}

const pairs = {
  get: [() => client.get("a"), () => request("GET", "/keys/a")],
  put: [() => client.put("a", VALUE), () => request("PUT", "/keys/a", VALUE)],
  // The client sends a put as a transaction with an id.
  "put, same request": [() => client.put("a", VALUE), () => plainCommit(["a"])],
  transaction: [() => client.transaction(readAndWrite), plainTransaction],
};

await client.put("a", VALUE);
assert.equal(String((await request("GET", "/keys/a")).body), VALUE);
const results = {};
for (let round = -WARM_UP_ROUNDS; round < rounds; round++) {
  for (const [name, pair] of Object.entries(pairs)) {
    const times = [];
    for (const side of round % 2 ? [1, 0] : [0, 1]) times[side] = await microsecondsPerCall(pair[side]);
    if (round >= 0) (results[name] ??= []).push(times);
  }
}
await client.close();
agent.destroy();
console.log(JSON.stringify(results));
