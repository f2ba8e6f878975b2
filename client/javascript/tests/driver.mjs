// The driver through which the harness tests this client. docs/internals/drivers.md has its protocol.

import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import {
  Client,
  ConflictError,
  fencingToken,
  LeaseEndedError,
  newId,
  ResultLostError,
  TranDBError,
  UnknownOutcomeError,
} from "trandb";

const { values: flags } = parseArgs({
  options: { endpoints: { type: "string" }, timeout: { type: "string" }, "break-retry": { type: "boolean" } },
});

/** Gives each copy of a write a new id. */
function fetchWithNewId(url, init) {
  return fetch(url, { ...init, body: init.body?.replace(/^\{"id":"[^"]*"/, () => `{"id":"${newId()}"`) });
}

const client = new Client(flags.endpoints, {
  timeoutMs: Math.ceil(Number(flags.timeout ?? 10) * 1000),
  ...(flags["break-retry"] && { fetch: fetchWithNewId, mayResend: false }),
});

/** The watches and locks by their numbers. */
const handles = new Map();
/** The session of each leadership. */
const sessions = new Map();
let lastHandle = 0;

function register(resource) {
  handles.set(++lastHandle, resource);
  return lastHandle;
}

function lookUp(handle) {
  if (!handles.has(handle)) throw new TranDBError(`There is no handle ${handle}.`);
  return handles.get(handle);
}

function toPage({ entries, range, next }) {
  return { entries: entries.map(({ key, text }) => [key, text]), version: range.version, next };
}

/** Turns a row of the HTTP API into one of the client. */
function toRow(row) {
  const names = { text: "value", at_least: "atLeast", at_most: "atMost", count_at_most: "countAtMost" };
  return Object.fromEntries(Object.entries(row).map(([name, value]) => [names[name] ?? name, value]));
}

/** Keeps integers beyond 2⁵³ exact. Within a JSON string every quote has a backslash, so no text matches. */
function parseRequest(line) {
  const marked = line.replace(/([{,]\s*"(?:amount|number|at_least|at_most)":\s*)(-?\d{16,})/g, '$1{"bigint":"$2"}');
  return JSON.parse(marked, (_, value) => value?.bigint === undefined ? value : BigInt(value.bigint));
}

function formatResponse(response) {
  const marked = JSON.stringify(response, (_, value) => typeof value === "bigint" ? { bigint: String(value) } : value);
  return marked.replace(/\{"bigint":"(-?\d+)"\}/g, "$1");
}

async function hold(wait, acquire) {
  const lock = await acquire(AbortSignal.timeout(Math.ceil(wait * 1000)));
  return { handle: register(lock), token: String(lock.fencingToken) };
}

const operations = {
  async read({ keys }) {
    const entries = await client.getMany(keys);
    return { entries: entries.map((entry) => entry && { value: entry.text, version: entry.version }) };
  },

  async commit({ checks, writes }) {
    if (writes.length === 1 && checks.length <= 1 && checks.every(({ key }) => key === writes[0].key)) {
      const [{ key, value }] = writes;
      const options = checks.length === 1 ? { ifVersion: checks[0].version } : {};
      await (value === null ? client.delete(key, options) : client.put(key, value, options));
      return;
    }
    const toWrite = ({ key, value }) => value === null ? { op: "delete", key } : { op: "put", key, value };
    await client.commit({ checks, writes: writes.map(toWrite) });
  },

  async list({ prefix, limit }) {
    return { keys: (await client.keyPage(prefix, { limit })).keys.map(({ key }) => key) };
  },

  async add({ key, amount, how }) {
    if (how === "update") await client.add(key, amount);
    else {await client.transaction(async (tx) =>
        tx.put(key, `${((await tx.get(key))?.integer ?? 0n) + BigInt(amount)}`)
      );}
  },

  async add_once({ transaction, key, amount }) {
    return { sum: await client.add(key, amount, { id: transaction }) };
  },

  async count({ prefix }) {
    return { count: await client.count(prefix) };
  },

  async delete_prefix({ prefix }) {
    await client.deleteRange(prefix, { all: true });
  },

  async put_expiring({ check, key, value, ttl }) {
    if (!check || check.key === key) {
      return { version: await client.put(key, value, { ttl, ...(check && { ifVersion: check.version }) }) };
    }
    const { versions } = await client.commit({ checks: [check], writes: [{ op: "put", key, value, ttl }] });
    return { version: versions.get(key) };
  },

  async watch({ prefix, after }) {
    const watch = await client.watch(prefix, { after: after ?? undefined });
    return { watch: register(watch), cursor: watch.cursor };
  },

  async next({ watch }) {
    const { done, value: event } = await lookUp(watch).next();
    if (done) throw new TranDBError("The watch has ended.");
    return { changes: event.changes.map(({ key, text }) => ({ key, value: text ?? null })), cursor: event.cursor };
  },

  unwatch({ watch }) {
    lookUp(watch).close();
    handles.delete(watch);
  },

  async read_range({ prefix }) {
    return toPage((await client.commit({ reads: [{ prefix }] })).pages[0]);
  },

  async transact({ transaction, conditions, range_reads, mutations }) {
    const committed = await client.commit(
      { checks: conditions.map(toRow), reads: range_reads.map((prefix) => ({ prefix })), writes: mutations.map(toRow) },
      { id: transaction ?? undefined },
    );
    const sums = committed.resultsOmitted ? [] : mutations.filter(({ op }) => op === "add" || op === "max");
    return {
      pages: committed.pages.map(toPage),
      sums: sums.map(({ key }) => committed.results.get(key).integer),
      deleted: committed.deleted,
      is_omitted: committed.resultsOmitted,
    };
  },

  async open_snapshot({ prefix, ttl }) {
    const { id, cursor } = await client.snapshot(prefix, { ttl });
    return { snapshot: id, cursor };
  },

  async read_snapshot({ snapshot, prefix, after, limit }) {
    try {
      return { page: toPage(await client.snapshotById(snapshot).page(prefix, { after: after ?? undefined, limit })) };
    } catch (error) {
      if (error.reason === "snapshot_ended" || error.reason === "snapshot_lost") return { page: null };
      throw error;
    }
  },

  async close_snapshot({ snapshot }) {
    await client.snapshotById(snapshot).close();
  },

  async open_session({ ttl }) {
    return { session: (await client.session({ ttl, keepAlive: false })).id };
  },

  async renew_session({ session }) {
    if (!await client.sessionById(session).renew()) throw new ConflictError("The session has ended.");
  },

  async close_session({ session }) {
    await client.sessionById(session).close();
  },

  async acquire({ session, key, value }) {
    return { token: String(fencingToken(await client.put(key, value, { session, ifVersion: null }))) };
  },

  lock({ key, ttl, wait }) {
    return hold(wait, (signal) => client.lock(key, { ttl, signal }));
  },

  async overwrite({ key, ttl, guard, target }) {
    const lock = await client.lock(key, { ttl, guard });
    try {
      await client.put(target, "first");
      while ((await client.get(target)).text === "first");
      await client.put(target, "former");
    } finally {
      await lock.release();
    }
  },

  async campaign({ key, value, ttl, wait }) {
    const session = await client.session({ ttl });
    try {
      const held = await hold(wait, (signal) => client.election(key).campaign(value, { session, signal }));
      sessions.set(held.handle, session);
      return held;
    } catch (error) {
      await session.close().catch(() => {});
      throw error;
    }
  },

  async release({ handle }) {
    const [lock, session] = [lookUp(handle), sessions.get(handle)];
    handles.delete(handle);
    sessions.delete(handle);
    try {
      await lock.release();
    } finally {
      await session?.close().catch(() => {});
    }
  },

  async leader({ key }) {
    return { value: (await client.election(key).leader())?.text ?? null };
  },

  async push({ queue, job }) {
    await client.transaction((tx) => {
      tx.add(`pushed/${job.name}`);
      client.queue(queue).push(job, { tx });
    });
  },

  work({ queue, name, concurrency, attempts }) {
    const handle = async (tx, job) => {
      await sleep(1000 * job.seconds);
      tx.add(`done/${job.name}`);
      tx.add(`worker/${name}`);
      if (job.fails) throw new Error("the job fails");
    };
    console.warn = () => {};
    client.queue(queue).work(handle, { concurrency, attempts });
  },
};

function kindOf(error) {
  // The protocol has no kind for a write that has happened without a result.
  if (error instanceof UnknownOutcomeError || error instanceof ResultLostError) return "unknown";
  if (error instanceof ConflictError || error instanceof LeaseEndedError) return "conflict";
  if (error instanceof TranDBError) return error.retryable ? "failed" : "refused";
  return error?.name === "TimeoutError" ? "failed" : "bug";
}

async function respond(request) {
  const response = { id: request.id };
  try {
    response.ok = await operations[request.op](request) ?? {};
  } catch (error) {
    const kind = kindOf(error);
    response.error = { kind, message: kind === "bug" ? String(error?.stack) : error.message };
  }
  process.stdout.write(`${formatResponse(response)}\n`);
}

for await (const line of createInterface({ input: process.stdin })) void respond(parseRequest(line));
await client.close();
