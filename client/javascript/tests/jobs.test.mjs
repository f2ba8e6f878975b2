// Queues, rate limits and periodic jobs, with bad jobs, dead workers, wrong clocks, outages and a full database.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { InvalidArgumentError } from "trandb";
import {
  collect,
  eventually,
  intercept,
  open,
  problem,
  ROOT,
  runModule,
  start,
  startProxy,
  suspender,
  textOf,
  times,
} from "./support.mjs";

const CASES = JSON.parse(await readFile(join(ROOT, "client/cases/jobs.json"), "utf8"));
const LONG = CASES.period;
const JOBS = "queue/q/jobs/";
const NO_LEASE = "0".repeat(13);

/** Starts a server, and collects the workers' log. */
async function startQuietly(t, options) {
  const log = t.mock.method(console, "warn", () => {}).mock;
  const { client, url } = await start(t, options);
  return { client, url, queue: client.queue("q"), log };
}

/** Fails for a job that is not a number, after a write. */
function countJob(tx, job) {
  tx.add(`done/${job}`);
  BigInt(job);
}

async function values(client, prefix) {
  return Object.fromEntries(await collect(client.entries(prefix), ({ key, text }) => [key.slice(prefix.length), text]));
}

function textOfLetter({ value }) {
  return new TextDecoder().decode(value);
}

function drained(queue) {
  return eventually(async () => await queue.count() === 0);
}

/** Stops the wall clock at the start of a minute. */
function stopClock(t) {
  const clock = { ms: 1_800_000_000_000 };
  t.mock.method(Date, "now", () => clock.ms);
  return clock;
}

test("the shared cases", async (t) => {
  const { client } = await startQuietly(t);
  const [queue, jobs, ran] = [client.queue(CASES.name), `${CASES.queue}jobs/`, []];
  const having = (field) => CASES.stored.filter((row) => field in row);
  await queue.push(CASES.pushed.job);
  const [[name, value]] = Object.entries(await values(client, jobs));
  assert.match(name, /^\d{13}-[\da-f]{32}$/);
  assert.equal(value, CASES.pushed.value);
  await client.delete(jobs + name);
  await client.putMany(CASES.stored.map(({ name, value }) => [jobs + name, value]));
  const worker = queue.work((_, job) => ran.push(job), { attempts: 2 });
  await eventually(async () => await queue.count() === having("waits").length);
  await worker.stop();
  assert.deepEqual(Object.entries(await values(client, jobs)), having("waits").map(({ name, value }) => [name, value]));
  assert.deepEqual(ran, having("runs").map(({ runs }) => runs));
  const letters = await collect(queue.deadLetters());
  assert.equal(letters.length, having("dead").length);
  for (const [index, { name, dead }] of having("dead").entries()) {
    const { id, error } = letters[index];
    assert.deepEqual([id, error, textOfLetter(letters[index])], [name, dead.error ?? error, dead.value]);
    assert.equal(await textOf(client, `${CASES.queue}dead/${id}`), `${error}\n${dead.value}`);
  }
  await client.rateLimit(CASES.name, { limit: 1, per: LONG }).take(CASES.rate.subject);
  assert.equal(await textOf(client, CASES.rate.key), "1");
  client.every(CASES.name, LONG, () => {});
  await eventually(async () => await textOf(client, CASES.every.key) === CASES.every.value);
});

test("good jobs commit once behind bad jobs", async (t) => {
  const { client, url, queue } = await startQuietly(t, { faults: "unknown=6%,cut=6%,delay=5%:20ms,seed=7" });
  await times(88, (job) => queue.push(job < 8 ? "bad" : job));
  const workers = await times(4, () => open(t, url).queue("q").work(countJob, { concurrency: 2, attempts: 2 }));
  await drained(queue);
  await Promise.all(workers.map((worker) => worker.stop()));
  assert.deepEqual(Object.values(await values(client, "done/")), Array(80).fill("1"));
  assert.deepEqual(await collect(queue.deadLetters(), textOfLetter), Array(8).fill('"bad"'));
});

test("jobs commit with their transaction, and run oldest first once they are due", async (t) => {
  const { client, queue } = await startQuietly(t);
  const [clock, ran, jobs] = [stopClock(t), [], await times(150, (job) => job)];
  await queue.push("late", { delayMs: 500 });
  const failing = client.transaction((tx) => {
    queue.push("never", { tx });
    throw new RangeError();
  });
  await assert.rejects(failing, RangeError);
  await client.transaction((tx) => jobs.forEach((job) => queue.push(job, { tx })));
  queue.work((_, job) => ran.push(job));
  await eventually(async () => await queue.count() === 1);
  assert.deepEqual(ran, jobs);
  clock.ms += 500;
  await drained(queue);
  assert.deepEqual(ran, [...jobs, "late"]);
});

test("a bad job pauses longer, and becomes a dead letter", async (t) => {
  const { client, queue } = await startQuietly(t);
  const clock = stopClock(t);
  const failUntil = async (prefix, attempts, error = new Error("two\nlines")) => {
    const worker = queue.work(() => Promise.reject(error), { attempts });
    await eventually(() => client.count(prefix));
    await worker.stop();
    return Object.values(await values(client, prefix));
  };
  await queue.push(7);
  for (const [index, pauseMs] of [1000, 2000, 4000].entries()) {
    assert.deepEqual(await failUntil(`${JOBS}${clock.ms + pauseMs}`, 4), [`${NO_LEASE} 00${index + 1} 7`]);
    clock.ms += pauseMs;
  }
  assert.deepEqual(await failUntil("queue/q/dead/", 4), ["Error: two lines\n7"]);
  const [{ id }] = await collect(queue.deadLetters());
  assert.deepEqual([await queue.retryDeadLetter(id), await queue.retryDeadLetter(id)], [true, false]);
  assert.deepEqual(Object.values(await values(client, "")), [`${NO_LEASE} 000 7`]);
  await failUntil("queue/q/dead/", 1, Object.create(null));
  const [letter] = await collect(queue.deadLetters());
  assert.deepEqual([await queue.deleteDeadLetter(letter.id), await queue.deleteDeadLetter(letter.id)], [true, false]);
  assert.equal(await client.count(""), 0);
});

test("a job that kills its worker becomes a dead letter", async (t) => {
  const { client, url, queue } = await startQuietly(t);
  await queue.push(1);
  const program = `import { Client } from "trandb"; new Client("${url}").queue("q").work(() => process.exit(7));`;
  await assert.rejects(runModule(program), { code: 7 });
  suspender(t)(17);
  queue.work(countJob, { attempts: 1 });
  await drained(queue);
  assert.match((await collect(queue.deadLetters()))[0].error, /no result/);
  assert.equal(await client.count(""), 1);
});

test("a worker passes over its own jobs, whose leases differ", async (t) => {
  const { client, queue } = await startQuietly(t);
  const [clock, ran] = [stopClock(t), []];
  await times(4, (job) => queue.push(job));
  const worker = queue.work((_, job) => ran.push(job) && eventually(() => ran.includes(4)), { concurrency: 9 });
  await eventually(() => ran.length === 4);
  const ends = new Set(Object.values(await values(client, JOBS)).map((value) => value.slice(0, 13)));
  clock.ms += 60_000;
  await queue.push(4);
  await drained(queue);
  await worker.stop();
  assert.deepEqual([ran.sort(), ends.size > 1], [[0, 1, 2, 3, 4], true]);
});

test("a slow renewal holds up no other", async (t) => {
  const { url, queue } = await startQuietly(t);
  const renewing = new Set();
  const allRenew = () => eventually(() => renewing.size === 3);
  const [options] = intercept(async ({ path, body }, send) => {
    const key = path.startsWith("/keys/") ? path : body?.reads?.[0]?.key;
    if (key && renewing.add(key)) await allRenew();
    return send();
  });
  await times(3, (job) => queue.push(job));
  const worker = open(t, url, options).queue("q").work(allRenew, { concurrency: 3 });
  await allRenew();
  await worker.stop();
  assert.equal(await queue.count(), 0);
});

test("a scan reads no delayed job", async (t) => {
  const { client, url, queue } = await startQuietly(t);
  const sizes = [];
  const [options] = intercept(async ({ path }, send) => {
    const response = await send();
    if (path !== "/watch") sizes.push((await response.clone().text()).length);
    return response;
  });
  await queue.push("x".repeat(100_000), { delayMs: 3_600_000 });
  await queue.push(1, { delayMs: 500 });
  const worker = open(t, url, options).queue("q").work(countJob);
  await eventually(() => client.get("done/1"));
  await worker.stop();
  assert.ok(Math.max(...sizes) < 10_000);
});

test("a long job renews its lease", async (t) => {
  const { client, url, queue } = await startQuietly(t);
  await queue.push(1);
  const observer = open(t, url);
  const stored = async () => Object.values(await values(observer, JOBS))[0];
  queue.work(async (tx, job) => {
    const leased = await stored();
    queue.work((tx, _) => tx.put("stolen", ""));
    await eventually(async () => await stored() !== leased);
    countJob(tx, job);
  });
  await drained(queue);
  assert.deepEqual(await values(client, ""), { "done/1": "1" });
});

for (const job of [1, "bad"]) {
  test(`a worker that has lost the job ${job} to a wrong clock writes nothing`, async (t) => {
    const { client, url, queue } = await startQuietly(t);
    const clock = stopClock(t);
    await queue.push(job);
    const worker = queue.work(async (tx, _) => {
      clock.ms += 365 * 86_400_000;
      queue.work((tx, _) => tx.add(`done/${job}`));
      await drained(open(t, url).queue("q"));
      countJob(tx, job);
    });
    await drained(queue);
    await worker.stop();
    assert.deepEqual(await values(client, ""), { [`done/${job}`]: "1" });
  });
}

test("workers drain a full database", async (t) => {
  const { queue } = await startQuietly(t, { flags: ["--memory-limit", "5MiB"] });
  for (const size of [100_000, 2000]) {
    const fill = async () => {
      for (let pushes = 0; pushes < 100; pushes++) await queue.push("1".padEnd(size));
    };
    await assert.rejects(fill, { code: "memory_full" });
  }
  let left = await queue.count();
  queue.work(() => left--);
  await drained(queue);
  assert.equal(left, 0);
});

test("a full database costs no attempt", async (t) => {
  const { client, url, queue } = await startQuietly(t);
  const clock = stopClock(t);
  let isFull = true;
  const [options] = intercept(({ init }, send) => {
    return isFull && init.body?.includes("done/1") ? problem(507, "memory_full", { retryable: false }) : send();
  });
  for (const job of [1, 2]) await queue.push(job);
  const worker = open(t, url, options).queue("q").work(countJob, { attempts: 1 });
  await eventually(() => client.get("done/2"));
  assert.deepEqual(Object.values(await values(client, JOBS)), [`${clock.ms + 10_000} 000 1`]);
  isFull = false;
  clock.ms += 10_000;
  await queue.push(3);
  await drained(queue);
  await worker.stop();
  assert.deepEqual(await values(client, "done/"), { 1: "1", 2: "1", 3: "1" });
});

test("a worker outlasts an outage", async (t) => {
  const { client, url, queue, log } = await startQuietly(t);
  const proxy = await startProxy(t, url);
  proxy.setDown(true);
  const worker = open(t, proxy.endpoint, { retries: 0 }).queue("q").work(countJob);
  await eventually(() => log.callCount() > 0);
  proxy.setDown(false);
  await queue.push(1);
  await drained(queue);
  await worker.stop();
  assert.deepEqual(await values(client, ""), { "done/1": "1" });
});

test("an idle worker waits on one watch", async (t) => {
  const { url, queue } = await startQuietly(t);
  const [options, requests] = intercept();
  const worker = open(t, url, options).queue("q").work(countJob, { concurrency: 4 });
  const watches = () => requests.filter(({ path }) => path === "/watch").length;
  await eventually(watches);
  await queue.push(1);
  await drained(queue);
  await worker.stop();
  assert.equal(watches(), 1);
});

for (const how of ["stop", "close"]) {
  test(`${how} finishes the running job, and takes no other`, async (t) => {
    const { client, url, queue } = await startQuietly(t);
    const [own, sent] = [open(t, url), []];
    let finish;
    await client.transaction((tx) => [1, 2].forEach((job) => queue.push(job, { tx })));
    const worker = own.queue("q").work((_, job) => sent.push(job) && new Promise((resolve) => finish = resolve));
    await eventually(() => finish);
    const stopped = how === "stop" ? worker.stop() : own.close();
    finish();
    assert.equal(await stopped, how === "stop" ? true : undefined);
    assert.deepEqual([sent, Object.values(await values(client, JOBS))], [[1], [`${NO_LEASE} 000 2`]]);
  });
}

test("a stop waits only for its timeout, and lets the process end", async (t) => {
  const { url, queue } = await startQuietly(t);
  await queue.push(1);
  const program = `
    import { Client } from "trandb";
    const hang = () => new Promise(() => worker.stop({ timeoutMs: 50 }).then(console.log));
    const worker = new Client("${url}").queue("q").work(hang, { concurrency: 2 });`;
  assert.deepEqual([await runModule(program), await queue.count()], ["false\n", 1]);
});

test("mistakes are refused", async (t) => {
  const { client, queue } = await startQuietly(t);
  const mistakes = [
    () => queue.push(undefined),
    () => queue.push("x".repeat(2 ** 20)),
    () => queue.push(1, { delay: 60 }),
    () => queue.push(1, { delayMs: -1 }),
    () => queue.push(1, { tx: undefined }),
    () => queue.work(undefined),
    () => queue.work((job) => job),
    () => client.rateLimit("r", { limit: 1, per: 0.5 }),
    () => client.every("e", 1, undefined),
    () => queue.work(countJob, { concurrency: 0 }),
    () => queue.work(countJob, { attempts: 0 }),
    () => client.rateLimit("r", { limit: 1, per: 0 }),
    () => client.every("e", 0, () => {}),
  ];
  for (const mistake of mistakes) assert.throws(mistake, InvalidArgumentError);
  assert.equal(await client.count(""), 0);
});

test("a rate limit admits its limit under retries", async (t) => {
  const { client } = await startQuietly(t, { faults: "unknown=15%,cut=15%,seed=7" });
  const limit = client.rateLimit("api", { limit: 25, per: LONG });
  assert.equal((await times(40, () => limit.take("ada"))).filter(Boolean).length, 25);
  assert.ok(await limit.take(7) && await client.get(`rate/api/0-${LONG}/7`));
});

test("a rate limit takes one request, and names its next window", async (t) => {
  const { client, url } = await startQuietly(t);
  const clock = stopClock(t);
  const [options, requests] = intercept(({ body }, send) => {
    if (body?.writes?.[0]?.key.endsWith("late")) clock.ms += 120_000;
    return send();
  });
  const limit = open(t, url, options).rateLimit("api", { limit: 1, per: 60 });
  clock.ms += 15_000;
  assert.deepEqual([await limit.take(), await limit.take(), limit.retryAfterMs], [true, false, 45_000]);
  clock.ms += 45_000;
  assert.ok(await limit.take());
  assert.equal(requests.filter(({ body }) => body?.writes?.length).length, 3);
  assert.ok(!await limit.take("late"));
  assert.deepEqual(await collect(client.keys("rate/"), ({ ttl }) => ttl > 60 && ttl <= 120), [true, true, true]);
});

test("a periodic job runs at once, once in a period, and makes up none", async (t) => {
  const { client, url } = await startQuietly(t);
  const clock = stopClock(t);
  // The workers sleep until the end of the period.
  const first = clock.ms += 59_900;
  let runs = 0;
  const report = (tx) => {
    tx.append("periods", `${(clock.ms - first) / 1000} `);
    if (++runs === 1) throw new Error("the first run fails");
  };
  const workers = await times(3, () => open(t, url).every("report", 60, report));
  for (const [seconds, expected] of [[0, "0 "], [60, "0 60 "], [120, "0 60 180 "]]) {
    clock.ms += 1000 * seconds;
    await eventually(async () => (await textOf(client, "periods"))?.length >= expected.length);
    assert.equal(await textOf(client, "periods"), expected);
  }
  await Promise.all(workers.map((worker) => worker.stop()));
  assert.equal(runs, 4);
});

test("a periodic job commits without its lock", async (t) => {
  const { client, url } = await startQuietly(t);
  const worker = client.every("report", LONG, async (tx) => {
    await open(t, url).delete("every/report/lock");
    tx.add("rounds");
  });
  await eventually(() => client.get("rounds"));
  await worker.stop();
});

test("a periodic job that outlasts its stop frees the lock, and writes nothing after a rival", async (t) => {
  const { client, url } = await startQuietly(t);
  const [options, requests] = intercept();
  let finish;
  const worker = open(t, url, options).every("report", LONG, (tx) => {
    tx.add("rounds");
    return new Promise((resolve) => finish = resolve);
  });
  await eventually(() => finish);
  assert.equal(await worker.stop({ timeoutMs: 50 }), false);
  const rival = client.every("report", LONG, (tx) => tx.add("rounds"));
  await eventually(() => client.get("rounds"));
  await rival.stop();
  // As if two periods had passed.
  await client.delete("every/report/recent");
  finish();
  await eventually(() => requests.some(({ init }) => init.body?.includes("rounds")));
  await eventually(async () => await worker.stop());
  assert.equal(await textOf(client, "rounds"), "1");
});
