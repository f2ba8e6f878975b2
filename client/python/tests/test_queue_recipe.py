"""The manual's queue, with bad jobs, dead workers, outages and a full database."""

import re
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from types import SimpleNamespace
from typing import Any

import httpx
import pytest
from support import FAULTS, PATIENT, TIMEOUT, Network, code_blocks, eventually, refuse

from trandb import Client, RefusedError, Transaction
from trandb.testing import TestServer

(PROGRAM,) = code_blocks("docs/building/recipes/queues.md")
names: dict[str, Any] = {}
exec(PROGRAM, names)
queue = SimpleNamespace(**names)
KEY = "queue/job/0/id"
DUE = "0" * 13


def values(db: Client, prefix: str) -> list[str]:
    return [entry.text for entry in db.entries(prefix)]


def contents(db: Client) -> dict[str, str]:
    return {entry.key: entry.text for entry in db.entries()}


def make_due(db: Client, key: str = KEY) -> None:
    """Stands in for the passing of time."""
    db.put(key, DUE + db.get(key).text[13:])


def run(db: Client, handle: Callable[[Transaction, str], Any], key: str = KEY) -> None:
    queue.run_if_due(db, handle, db.get(key))


def count_job(tx: Transaction, job: str) -> None:
    """Fails for a job that is not a number, after a write."""
    tx.add(f"done/{job}")
    int(job)


def test_good_jobs_are_done_once_behind_bad_jobs() -> None:
    with TestServer("--shards", "4", faults=FAULTS) as server, ThreadPoolExecutor(8) as threads, ExitStack() as stack:
        db, *clients = (stack.enter_context(server.client(**PATIENT, transport=None)) for _ in range(9))
        db.put(KEY, b"\xff is no job")
        for job in ["bad"] * 8 + [str(number) for number in range(32)]:
            queue.push(db, job)
        workers = [threads.submit(queue.work, client, count_job) for client in clients]
        eventually(lambda: db.count("done/") >= 32)
        assert not any(worker.done() for worker in workers)
        for client in clients:
            client.close()
        assert [worker.result(TIMEOUT) for worker in workers] == [None] * 8
        assert values(db, "done/") == ["1"] * 32
        assert db.delete_if_exists(KEY)
        assert [value[-4:] for value in values(db, "queue/job/")] == [" bad"] * 8


@pytest.mark.parametrize("shards", ["1", "4"])
def test_workers_empty_a_database_that_the_backlog_has_filled(shards: str) -> None:
    def handle(tx: Transaction, job: str) -> None:
        done.append(int(job))

    done: list[int] = []
    server = TestServer("--memory-limit", "5MiB", "--shards", shards)
    with server, ThreadPoolExecutor() as threads, server.client(**PATIENT) as db:
        # Without ids, no acknowledgement frees memory later.
        with server.client(**PATIENT, write_ids=False) as producer:
            queue.push(producer, "bad")
            for size in [100_000, 2_000, 1]:
                with pytest.raises(RefusedError, match="memory limit"):
                    for _ in range(100):
                        queue.push(producer, "1".ljust(size))
        pushed = db.count("queue/job/")
        threads.submit(queue.work, db, handle)
        eventually(lambda: db.count("queue/job/") == 1)
        assert len(done) >= pushed - 1


def test_a_push_commits_with_its_transaction(rival: Client) -> None:
    def order(tx: Transaction, job: str) -> None:
        queue.push(tx, job)
        count_job(tx, job)

    with pytest.raises(ValueError, match="bad"):
        rival.transaction(lambda tx: order(tx, "bad"))
    rival.transaction(lambda tx: order(tx, "1"))
    (job,) = rival.entries("queue/")
    assert re.fullmatch(r"\d{13} 00 1", job.text) and re.fullmatch(r"queue/job/\d{13}/[-0-9a-f]{36}", job.key)


def test_a_bad_job_backs_off_and_becomes_a_dead_letter(rival: Client) -> None:
    rival.put(KEY, f"{DUE} 00 bad")
    for attempt in range(1, 11):
        began_ms = int(time.time() * 1000)
        run(rival, count_job)
        if attempt == 10:
            run(rival, count_job)  # It is not due.
        due, attempts, job = rival.get(KEY).text.split()
        assert int(due) >= began_ms + 1000 * (10 + 2**attempt) - 1 and (attempts, job) == (f"{attempt:02}", "bad")
        make_due(rival)
    run(rival, count_job)
    assert contents(rival) == {"queue/dead/0/id": "bad"}


def test_a_job_that_kills_its_worker_becomes_a_dead_letter(server: TestServer, rival: Client) -> None:
    rival.put(KEY, f"{DUE} 09 1")
    worker = f"{PROGRAM}\nimport os\nwork(Client({server.url!r}, timeout={TIMEOUT}), lambda tx, job: os._exit(7))"
    assert subprocess.run([sys.executable, "-c", worker], timeout=TIMEOUT, check=False).returncode == 7
    make_due(rival)
    run(rival, count_job)
    assert contents(rival) == {"queue/dead/0/id": "1"}


def test_a_long_job_stays_with_its_worker(db: Client, rival: Client) -> None:
    def take_long(tx: Transaction, job: str) -> None:
        taken = rival.get(KEY).text
        eventually(lambda: rival.get(KEY).text > taken)
        for entry in [listed, rival.get(KEY)]:
            queue.run_if_due(rival, lambda tx, job: tx.put("stolen", job), entry)
        count_job(tx, job)

    rival.put(KEY, f"{DUE} 08 1")
    listed = rival.get(KEY)
    run(db, take_long)
    assert contents(rival) == {"done/1": "1"}


def test_a_job_with_two_workers_is_done_once(db: Client, rival: Client) -> None:
    def lose_job(tx: Transaction, job: str) -> None:
        make_due(rival)
        run(rival, count_job)
        count_job(tx, job)

    rival.put(KEY, f"{DUE} 00 1")
    run(db, lose_job)
    assert contents(rival) == {"done/1": "1"}


def test_a_worker_outlasts_an_outage(server: TestServer, rival: Client, caplog: pytest.LogCaptureFixture) -> None:
    async def intercept(request: httpx.Request, forward: Callable[..., Awaitable[httpx.Response]]) -> httpx.Response:
        is_down = runs == ["1"] and caplog.text.count("will try again") < 2
        return await (refuse(request, forward) if is_down else forward(request))

    def handle(tx: Transaction, job: str) -> None:
        runs.append(job)
        count_job(tx, job)

    runs: list[str] = []
    rival.put_many({"queue/job/0/a": f"{DUE} 00 1", "queue/job/0/b": f"{DUE} 00 2"})
    options = {**PATIENT, "retries": 0, "transport": Network(intercept)}
    with ThreadPoolExecutor() as threads, server.client(**options) as db:
        worker = threads.submit(queue.work, db, handle)
        eventually(lambda: worker.done() or rival.count("queue/") == 0)
    assert worker.result() is None
    assert sorted(runs) == ["1", "1", "2"] and values(rival, "done/") == ["1", "1"]


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_job_stays_if_its_handler_is_asynchronous(rival: Client, caplog: pytest.LogCaptureFixture) -> None:
    async def handle(tx: Transaction, job: str) -> None:
        count_job(tx, job)

    rival.put(KEY, f"{DUE} 00 1")
    run(rival, handle)
    assert rival.get(KEY).text.endswith(" 01 1") and "TypeError" in caplog.text
