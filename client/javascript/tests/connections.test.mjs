// The connections of the client in Node.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { listen, open, suspender } from "./support.mjs";

const ETAG = { etag: '"e1-1"' };

test("a connection is used again, unless it was closed or idle for long", async (t) => {
  const sockets = [];
  const server = createServer({ keepAliveTimeout: 0 }, (_, response) => response.writeHead(200, ETAG).end());
  const client = open(t, await listen(t, server.on("connection", (socket) => sockets.push(socket))), { retries: 0 });
  const connectionsAfterCalls = async () => {
    for (let round = 0; round < 20; round++) await client.get("k");
    return sockets.length;
  };
  assert.equal(await connectionsAfterCalls(), 1);
  await once(sockets[0].end(), "close");
  assert.equal(await connectionsAfterCalls(), 2);
  suspender(t)(31);
  assert.equal(await connectionsAfterCalls(), 3);
});

test("a body that is cut off or compressed is no value", async (t) => {
  const server = createServer(({ url }, response) => {
    if (url === "/keys/gzip") response.writeHead(200, { ...ETAG, "Content-Encoding": "gzip" }).end(gzipSync("value"));
    else response.writeHead(200, { ...ETAG, "content-length": 5 }).write("va", () => response.destroy());
  });
  const client = open(t, await listen(t, server), { retries: 0 });
  await assert.rejects(client.get("gzip"), /compressed by a proxy/);
  await assert.rejects(client.get("cut"), { name: "UnavailableError" });
});
