// Writes on the routes of their keys. Only the transport of Node takes them, so a custom `fetch` sends transactions.

import assert from "node:assert/strict";
import { createServer, request as httpRequest } from "node:http";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { newId } from "trandb";
import { listen, open, start, temporaryFolder, textOf, trandb } from "./support.mjs";

/** Starts a proxy, and returns a client behind it and the client's writes. `respond` may replace a response. */
async function behindProxy(t, url, respond = (_request, _response, forward) => forward()) {
  const writes = [];
  const proxy = createServer(async (request, response) => {
    const { method, headers, url: path } = request;
    const body = await buffer(request);
    if (method !== "GET" && !body.includes('"exists":false')) writes.push({ line: `${method} ${path}`, headers });
    const forward = (relay = (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers))) =>
      httpRequest(url + path, { method, headers }, relay).on("error", () => response.destroy()).end(body);
    respond(request, response, forward);
  });
  return [open(t, await listen(t, proxy), { retries: 2 }), writes];
}

test("plain writes take the route of their key, with only the headers of the server's fast path", async (t) => {
  const [client, writes] = await behindProxy(t, (await start(t)).url);
  const version = await client.put("a/b ?", new Uint8Array([0, 255]), { ttl: 5000 });
  const entry = await client.get("a/b ?");
  assert.deepEqual([entry.version, [...entry.value], entry.ttl > 4000], [version, [0, 255], true]);
  assert.equal(await client.add("n", -(2n ** 62n)), -(2n ** 62n));
  await client.delete("n");
  assert.equal(await client.get("n"), null);
  assert.deepEqual(writes.map(({ line, headers }) => [line, Object.keys(headers).join(" ")]), [
    ["PUT /keys/a%2Fb%20%3F", "host idempotency-key ttl trandb-database content-length connection"],
    ["POST /keys/n/add", "host idempotency-key trandb-database content-length connection"],
    ["DELETE /keys/n", "host idempotency-key trandb-database connection"],
  ]);
  await client.close();
});

test("other writes are transactions", async (t) => {
  const [client, writes] = await behindProxy(t, (await start(t)).url);
  for (const key of ["/a", "a/", "a//b", "a/../b", "a/ttl", "a\\b", "a\0"]) await client.put(key, "");
  await client.put("k", "", { ifVersion: null });
  await client.put("k", "", { keepTtl: true });
  await client.put("k", "", { session: await client.session() });
  assert.deepEqual(writes.filter(({ line }) => line.includes("/keys/")), []);
  await client.close();
});

test("a retry has the route, the id and the bytes of the first attempt", async (t) => {
  const value = new Uint8Array([65]);
  const [client, writes] = await behindProxy(t, (await start(t)).url, (_, response, forward) => {
    value[0] = 66;
    return writes.length === 1 ? response.destroy() : forward();
  });
  await client.put("k", value);
  assert.equal(await textOf(client, "k"), "A");
  assert.deepEqual(writes.slice(1), [writes[0]]);
  await client.close();
});

test("both routes have the same errors, and share the outcome of an id", async (t) => {
  const tokens = join(await temporaryFolder(t), "tokens");
  const token = (await trandb("token", "new", "--read", "app/", "--write", "app/", "--append", tokens)).trim();
  const server = await start(t, { flags: ["--tokens", tokens], client: { token } });
  const clients = [server.client, server.connect({ fetch })];
  const [aborted, used] = [newId(), newId()];
  await server.client.putMany({ "app/text": "a", "app/most": String(2n ** 63n - 1n) });
  await server.client.abort(aborted);
  for (const client of clients) assert.equal(await client.add("app/n", 1, { id: used }), 1n);
  const writes = [["app/text", 1], ["app/most", 1], ["app/n", 1, aborted], ["app/n", 2, used], ["foreign", 1]];
  for (const [key, amount, id] of writes) {
    const [byKey, byTransaction] = await Promise.all(clients.map(async (client) => {
      const error = await client.add(key, amount, { id }).then(assert.fail, (error) => error);
      return { ...error, problem: { ...error.problem, detail: "" } };
    }));
    assert.deepEqual(byKey, byTransaction);
  }
});

const DAMAGES = {
  "refuses the route": (response) => response.writeHead(405).end(),
  "answers by itself": (response) => response.writeHead(204).end(),
  "cuts the sum unnoticed": (response, forward) =>
    forward(({ headers }) =>
      response.socket.end(`HTTP/1.0 200 OK\r\netag: ${headers.etag}\r\ntrandb-receipt: 01\r\n\r\n1`)
    ),
};
for (const [name, damage] of Object.entries(DAMAGES)) {
  test(`behind a proxy that ${name}, writes become transactions and happen once`, async (t) => {
    const respond = ({ url }, response, forward) => url.startsWith("/keys/") ? damage(response, forward) : forward();
    const [client, writes] = await behindProxy(t, (await start(t)).url, respond);
    assert.deepEqual([await client.add("n", 10), await client.add("n", 10)], [10n, 20n]);
    assert.deepEqual(writes.map(({ line }) => line), ["POST /keys/n/add", "POST /transactions", "POST /transactions"]);
    await client.close();
  });
}
