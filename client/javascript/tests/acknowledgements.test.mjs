import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { ConflictError, newId } from "trandb";
import { WRAP_TRANSPORT } from "../dist/commonjs/transport_choice.js";
import { eventually, intercept, loseResponse, open, runModule, start, stopTime, STUBBED, times } from "./support.mjs";

/** An eighth of 5 MiB keeps about 5,500 outcomes of puts, or 1,700 others. */
const SMALL = ["--memory-limit", "5MiB"];
const WRITES = { puts: 6000, conflicts: 2000 };
/** An acknowledged outcome stays for some seconds, which the retries wait out. Any other stays ten minutes. */
const BRISK = { attemptTimeoutMs: 4000, retries: 60 };

/** Stops both clocks, so that no response is slow by chance. Returns the function that advances them. */
function stopClocks(t) {
  let time = Math.ceil(performance.now());
  const origin = Date.now() - time;
  t.mock.method(performance, "now", () => time);
  t.mock.method(Date, "now", () => origin + time);
  return (ms) => time += ms;
}

describe("acknowledgements", { concurrency: true }, () => {
  const writes = {
    puts: (client) => client.put("k", ""),
    conflicts: (client) => assert.rejects(client.delete("k", { ifVersion: "e1-1" }), ConflictError),
  };
  for (const [name, write] of Object.entries(writes)) {
    test(`${name} outlast the budget for outcomes`, async (t) => {
      const { client } = await start(t, { flags: SMALL, client: BRISK });
      for (let round = 0; round < WRITES[name]; round++) await write(client);
    });
  }

  test("the budget fills under the caller's own ids", async (t) => {
    const { client } = await start(t, { flags: SMALL, client: { retries: 0 } });
    await assert.rejects(async () => {
      for (let round = 0; round < WRITES.puts; round++) await client.put("k", "", { id: newId() });
    }, { reason: "outcomes_full" });
  });

  test("a script leaves no outcome, also without close", async (t) => {
    const { url, client } = await start(t);
    const id = await runModule(`
      import { Client } from "trandb";
      const time = Date.now();
      performance.now = Date.now = () => time;
      const { id } = await new Client("${url}").commit({ writes: [{ op: "put", key: "k", value: "" }] });
      console.log(id);`);
    assert.notEqual(await client.get("k"), null);
    await eventually(async () => await client.outcome(id.trim()) === null);
  });
});

describe("the choice of acknowledgements", () => {
  test("a write with an unanswered copy is never acknowledged", async (t) => {
    const server = await start(t);
    stopClocks(t);
    const [options, requests] = intercept((_, send) => requests.length === 1 ? loseResponse(send) : send());
    const client = server.connect(options);
    await client.put("lost", "");
    const { id } = await client.commit({ writes: [{ op: "delete", key: "answered" }] });
    await client.close();
    assert.deepEqual(requests.flatMap(({ body }) => body.acknowledged ?? []), []);
    const receipts = requests.flatMap(({ body }) => body.receipts ?? []);
    assert.deepEqual(receipts.map((receipt) => receipt.endsWith(id.replaceAll("-", ""))), [true]);
  });

  test("an attempt of a second prevents the acknowledgement, and the wait for a turn does not", async (t) => {
    const server = await start(t);
    const pass = stopClocks(t);
    for (const [delays, expected, fault] of [[[999, 999, 999], 3], [[0, 1000, 0], 2], [[1000], 2, "503"]]) {
      const [options, requests] = intercept(({ body, init }, send) => {
        if (body.id) pass(delays.shift() ?? 0);
        return send(fault && requests.length === 1 ? { headers: { ...init.headers, "trandb-test": fault } } : {});
      });
      const client = server.connect({ ...options, concurrency: 1 });
      await times(3, () => client.add("n"));
      await client.close();
      assert.equal(new Set(requests.flatMap(({ body }) => body.receipts ?? [])).size, expected);
    }
  });

  test("a write without a receipt is acknowledged by its key", async (t) => {
    const server = await start(t);
    stopClocks(t);
    const [options, requests] = intercept(async (_, send) => new Response((await send()).body));
    const client = server.connect(options);
    await client.put("k", "");
    await client.close();
    assert.deepEqual(requests.flatMap(({ body }) => body.acknowledged).map(({ key }) => key), ["k"]);
  });

  test("flowing writes are acknowledged in full batches or after two seconds, and the last after 100 ms", async (t) => {
    const batches = [];
    const headers = { etag: '"e1-1"', "trandb-receipt": "01" };
    const send = (_, { method, body }) => {
      if (method === "POST") batches.push(JSON.parse(body).receipts.length);
      const response = { status: 200, header: (name) => headers[name], body: new Uint8Array() };
      return { response: Promise.resolve(response), cancel() {} };
    };
    const advance = stopTime(t);
    const client = open(t, "db.invalid:1", { ...STUBBED, [WRAP_TRANSPORT]: (transport) => ({ ...transport, send }) });
    /** Returns the batches that `rounds` of 50 ms with `count` puts each have caused. */
    const flow = async (rounds, count) => {
      for (let round = 0; round < rounds; round++) {
        await times(count, () => client.put("k", ""));
        await advance(50);
      }
      await advance(0);
      return batches.splice(0);
    };
    assert.deepEqual(await flow(30, 20), [256, 256]);
    assert.deepEqual(await flow(6, 0), [88]);
    assert.deepEqual(await flow(39, 1), []);
    assert.deepEqual(await flow(1, 1), [40]);
  });
});
