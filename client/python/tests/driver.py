"""The driver of `docs/internals/drivers.md`: requests on standard input, results on standard output."""

import argparse
import asyncio
import contextvars
import inspect
import itertools
import json
import logging
import ssl
import sys
import threading
import time
import traceback
import uuid
from concurrent.futures import ThreadPoolExecutor

import httpx

import trandb
from trandb import Check, Range, Write

LINE_BYTES_MAX = 64 * 1024 * 1024


class NewIds(httpx.AsyncHTTPTransport):
    """Breaks the retries: each copy of a write gets a new id."""

    async def handle_async_request(self, request):
        if "Idempotency-Key" in request.headers:
            request.headers["Idempotency-Key"] = str(uuid.uuid4())
        return await super().handle_async_request(request)


def to_range(row):
    return Range(row.get("prefix", ""), **{name: row.get(name) for name in ("start", "after", "end", "last")})


def to_check(row):
    match row:
        case {"session": session}:
            return Check.session(session)
        case {"key": key, "version": version}:
            return Check.version(key, version)
        case {"key": key, "exists": exists}:
            return Check.exists(key) if exists else Check.absent(key)
        case {"key": key, "text": text}:
            return Check.equals(key, text)
        case {"key": key, "at_least": least, "at_most": most}:
            return Check.between(key, least, most)
        case {"key": key, "at_least": least}:
            return Check.at_least(key, least)
        case {"key": key, "at_most": most}:
            return Check.at_most(key, most)
        case {"count_at_most": most}:
            return Check.count_at_most(to_range(row), most)
    return Check.range_version(to_range(row), row["version"])


def to_write(row):
    if "key" not in row:
        return Write.delete_range(to_range(row))
    key, lifetime = row["key"], {"ttl": row.get("ttl"), "session": row.get("session")}
    return {
        "put": lambda: Write.put(key, row["text"], **lifetime),
        "append": lambda: Write.append(key, row["text"], **lifetime),
        "add": lambda: Write.add(key, row["number"], **lifetime),
        "max": lambda: Write.set_if_greater(key, row["number"], **lifetime),
        "delete": lambda: Write.delete(key),
        "ttl": lambda: Write.set_ttl(key, row["ttl"]),
        "persist": lambda: Write.persist(key),
    }[row["op"]]()


def from_page(page):
    return {"entries": [[entry.key, entry.text] for entry in page.entries], "version": page.version, "next": page.next}


def condition(check):
    if check is None:
        return {}
    return {"if_absent": True} if check["version"] is None else {"if_version": check["version"]}


async def call(result):
    """Awaits the result of the asyncio client. That of the blocking client is there already."""
    return await result if inspect.isawaitable(result) else result


class Operations:
    """One method for each `op`. With the blocking client no method ever suspends."""

    def __init__(self, client):
        self.client = client
        self.numbers, self.watches, self.locks = itertools.count(1), {}, {}

    def keep(self, table, value):
        number = next(self.numbers)
        table[number] = value
        return number

    async def read(self, keys):
        entries = await call(self.client.get_many(keys))
        return {"entries": [entry and {"value": entry.text, "version": entry.version} for entry in entries]}

    async def commit(self, checks, writes):
        if len(writes) == 1 and [check["key"] for check in checks] in ([], [writes[0]["key"]]):
            key, value, options = writes[0]["key"], writes[0]["value"], condition(checks[0] if checks else None)
            if value is not None:
                await call(self.client.put(key, value, **options))
                return
            if "if_absent" not in options:
                await call(self.client.delete(key, **options))
                return
        rows = [Write.delete(w["key"]) if w["value"] is None else Write.put(w["key"], w["value"]) for w in writes]
        await call(self.client.commit(checks=map(to_check, checks), writes=rows))

    async def list(self, prefix, limit):
        rows = self.client.keys(prefix, limit=limit)
        return {"keys": [row.key async for row in rows] if hasattr(rows, "__aiter__") else [row.key for row in rows]}

    async def add(self, key, amount, how):
        def blocking(tx):
            tx.put(key, str(int(tx.get(key) or 0) + amount))

        async def suspending(tx):
            tx.put(key, str(int(await tx.get(key) or 0) + amount))

        if how == "update":
            await call(self.client.add(key, amount))
        else:
            await call(self.client.transaction(blocking if isinstance(self.client, trandb.Client) else suspending))

    async def add_once(self, transaction, key, amount):
        return {"sum": await call(self.client.add(key, amount, id=transaction))}

    async def count(self, prefix):
        return {"count": await call(self.client.count(prefix))}

    async def delete_prefix(self, prefix):
        await call(self.client.delete_range(prefix))

    async def put_expiring(self, key, value, ttl, check=None):
        if check is None or check["key"] == key:
            return {"version": await call(self.client.put(key, value, ttl=ttl, **condition(check)))}
        committed = await call(self.client.commit(checks=[to_check(check)], writes=[Write.put(key, value, ttl=ttl)]))
        return {"version": committed.versions[key]}

    async def watch(self, prefix, after=None):
        watch = await call(self.client.watch(prefix, after=after))
        return {"watch": self.keep(self.watches, watch), "cursor": watch.cursor}

    async def next(self, watch):
        if watch not in self.watches:
            raise trandb.ClosedError("the watch is closed")
        event = await call(self.watches[watch].next())
        changes = [{"key": c.key, "value": None if c.value is None else c.value.decode()} for c in event.changes]
        return {"changes": changes, "cursor": event.cursor}

    async def unwatch(self, watch):
        await call(self.watches.pop(watch).close())

    async def read_range(self, prefix):
        return from_page((await call(self.client.commit(reads=[Range(prefix)]))).pages[0])

    async def transact(self, conditions, range_reads, mutations, transaction=None):
        checks, reads, writes = map(to_check, conditions), map(Range, range_reads), map(to_write, mutations)
        done = await call(self.client.commit(checks=checks, reads=reads, writes=writes, id=transaction))
        added = [row["key"] for row in mutations if row["op"] in ("add", "max")]
        return {
            "pages": [from_page(page) for page in done.pages],
            "sums": [int(done.results[key]) for key in added if key in done.results],
            "deleted": list(done.deleted),
            "is_omitted": done.results_omitted,
        }

    async def open_snapshot(self, prefix, ttl):
        snapshot = await call(self.client.snapshot(prefix, ttl=ttl))
        return {"snapshot": snapshot.id, "cursor": snapshot.cursor}

    async def read_snapshot(self, snapshot, prefix, limit, after=None):
        try:
            page = await call(self.client.snapshot_by_id(snapshot).page(Range(prefix, after=after), limit=limit))
        except trandb.SnapshotGoneError:
            return {"page": None}
        return {"page": from_page(page)}

    async def close_snapshot(self, snapshot):
        await call(self.client.snapshot_by_id(snapshot).close())

    async def open_session(self, ttl):
        return {"session": (await call(self.client.session(ttl, keep_alive=False))).id}

    async def renew_session(self, session):
        if not await call((await call(self.client.session_by_id(session))).renew()):
            raise trandb.SessionEndedError("the session has ended")

    async def close_session(self, session):
        await call((await call(self.client.session_by_id(session))).close())

    async def acquire(self, session, key, value):
        version = await call(self.client.put(key, value, session=session, if_absent=True))
        return {"token": str(trandb.fencing_token(version))}

    async def lock(self, key, ttl, wait):
        return self.held(await call(self.client.lock(key, ttl=ttl, wait=wait)))

    async def campaign(self, key, value, ttl, wait):
        return self.held(await call(self.client.election(key).campaign(value, ttl=ttl, wait=wait)))

    async def overwrite(self, key, ttl, guard, target):
        lock = await call(self.client.lock(key, ttl=ttl, guard=guard))
        try:
            await call(self.client.put(target, "first"))
            while (await call(self.client.get(target))).text == "first":
                pass
            await call(self.client.put(target, "former"))
        finally:
            await call(lock.release())

    def held(self, lock):
        return {"handle": self.keep(self.locks, lock), "token": str(lock.fencing_token)}

    async def release(self, handle):
        await call(self.locks.pop(handle).release())

    async def leader(self, key):
        leader = await call(self.client.election(key).leader())
        return {"value": leader and leader.text}

    def queue(self, name):
        return (trandb.Queue if isinstance(self.client, trandb.Client) else trandb.AsyncQueue)(self.client, name)

    async def push(self, queue, job):
        def blocking(tx):
            tx.add(f"pushed/{job['name']}")
            self.queue(queue).push(job, tx=tx)

        async def suspending(tx):
            blocking(tx)

        await call(self.client.transaction(blocking if isinstance(self.client, trandb.Client) else suspending))

    async def work(self, queue, name, concurrency, attempts):
        def finish(tx, job):
            tx.add(f"done/{job['name']}")
            tx.add(f"worker/{name}")
            if job["fails"]:
                raise ValueError("the job fails")

        def blocking(tx, job):
            time.sleep(job["seconds"])
            finish(tx, job)

        async def suspending(tx, job):
            await asyncio.sleep(job["seconds"])
            finish(tx, job)

        logging.disable()
        handler = blocking if isinstance(self.client, trandb.Client) else suspending
        self.queue(queue).work(handler, concurrency=concurrency, attempts=attempts)


def kind(error):
    if isinstance(error, trandb.UnknownOutcomeError):
        return "unknown"
    if isinstance(error, (trandb.ConflictError, trandb.LostError)):
        return "conflict"
    return "failed" if error.retryable else "refused"


OUTPUT = threading.Lock()


async def serve(operations, line):
    request = json.loads(line)
    response = {"id": request.pop("id")}
    try:
        response["ok"] = await getattr(operations, request.pop("op"))(**request) or {}
    except trandb.Error as error:
        response["error"] = {"kind": kind(error), "message": str(error)}
    except Exception:
        response["error"] = {"kind": "bug", "message": traceback.format_exc()}
    with OUTPUT:
        print(json.dumps(response), flush=True)


def run_blocking(options):
    def finish(work):
        next(work.__await__(), None)

    with ThreadPoolExecutor(max_workers=512) as threads, trandb.Client(**options) as client:
        operations = Operations(client)
        for line in sys.stdin.buffer:
            # A lock must not guard the later requests that its thread serves.
            threads.submit(contextvars.Context().run, finish, serve(operations, line))


async def run_asyncio(options):
    tasks = set()
    async with trandb.AsyncClient(**options) as client:
        operations = Operations(client)
        while line := await asyncio.to_thread(sys.stdin.buffer.readline, LINE_BYTES_MAX):
            task = asyncio.create_task(serve(operations, line))
            tasks.add(task)
            task.add_done_callback(tasks.discard)
        if tasks:
            await asyncio.wait(tasks, timeout=0.1)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--endpoints", required=True)
    parser.add_argument("--timeout", type=float, default=10)
    parser.add_argument("--break-retry", action="store_true")
    parser.add_argument("--sync", action="store_true", help="use the blocking client, on threads")
    arguments = parser.parse_args()
    options = {"endpoints": arguments.endpoints, "timeout": arguments.timeout, "use_environment": False}
    if arguments.break_retry:
        limits = httpx.Limits(max_connections=None)
        options["transport"] = NewIds(verify=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), limits=limits)
    if arguments.sync:
        run_blocking(options)
    else:
        asyncio.run(run_asyncio(options))


if __name__ == "__main__":
    main()
