"""The manual's queue, with bad jobs, dead workers and outages."""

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

from trandb import Client, Error, Transaction, Write
from trandb.testing import TestServer

(PROGRAM,) = code_blocks("docs/building/recipes/queues.md")
names: dict[str, Any] = {}
exec(PROGRAM, names)
queue = SimpleNamespace(**names)


def values(db: Client, prefix: str) -> list[str]:
    return [entry.text for entry in db.entries(prefix)]


def count_job(tx: Transaction, job: str) -> None:
    """Fails for a job that is not a number, after a write."""
    tx.add(f"done/{job}")
    int(job)


def test_good_jobs_are_done_once_behind_bad_jobs() -> None:
    with TestServer("--shards", "4", faults=FAULTS) as server, ThreadPoolExecutor(8) as threads, ExitStack() as stack:
        db, *clients = (stack.enter_context(server.client(**PATIENT, transport=None)) for _ in range(9))
        for job in ["bad"] * 8 + [str(number) for number in range(32)]:
            queue.push(db, job)
        workers = [threads.submit(queue.work, client, count_job) for client in clients]
        eventually(lambda: db.count("done/") >= 32)
        assert not any(worker.done() for worker in workers)
        for client in clients:
            client.close()
        assert [worker.result(TIMEOUT) for worker in workers] == [None] * 8
        assert values(db, "done/") == ["1"] * 32
        assert values(db, "queue/job/") + values(db, "queue/dead/") == ["bad"] * 8


def test_a_push_commits_with_its_transaction(rival: Client) -> None:
    def order(tx: Transaction, job: str) -> None:
        queue.push(tx, job)
        count_job(tx, job)

    with pytest.raises(ValueError, match="bad"):
        rival.transaction(lambda tx: order(tx, "bad"))
    rival.transaction(lambda tx: order(tx, "1"))
    (job,) = rival.entries("queue/")
    assert job.text == "1" and re.fullmatch(r"queue/job/\d{13}/[-0-9a-f]{36}", job.key)


def test_a_bad_job_backs_off_and_becomes_a_dead_letter(rival: Client) -> None:
    rival.put("queue/job/0/id", "bad")
    for attempt in range(1, 10):
        began_ms = int(time.time() * 1000)
        assert queue.run_next(rival, count_job)
        (job,) = rival.keys("queue/job/")
        assert int(job.key.split("/")[2]) >= began_ms + 1000 * 2**attempt - 1
        assert attempt < 9 or not queue.run_next(rival, count_job)
        rival.commit(writes=[Write.delete(job.key), Write.put("queue/job/0/id", "bad")])
    assert queue.run_next(rival, count_job)
    assert {entry.key: entry.text for entry in rival.entries()} == {"queue/dead/id": "bad"}


def test_a_job_that_kills_its_worker_becomes_a_dead_letter(server: TestServer, rival: Client) -> None:
    rival.put_many({"queue/job/0/id": "1", "queue/attempts/id": "9"})
    worker = f"{PROGRAM}\nimport os\nwork(Client({server.url!r}, timeout={TIMEOUT}), lambda tx, job: os._exit(7))"
    assert subprocess.run([sys.executable, "-c", worker], timeout=TIMEOUT, check=False).returncode == 7
    rival.delete("queue/lock/id")  # Stands in for its expiry.
    assert queue.run_next(rival, count_job)
    assert {entry.key: entry.text for entry in rival.entries()} == {"queue/dead/id": "1"}


def test_a_long_job_keeps_its_lock_and_delays_no_other(db: Client, rival: Client) -> None:
    def take_long(tx: Transaction, job: str) -> None:
        eventually(lambda: rival.stat("queue/lock/a").ttl < 10)
        eventually(lambda: rival.stat("queue/lock/a").ttl == 10)
        assert [queue.run_next(rival, count_job) for _ in range(2)] == [True, False]
        count_job(tx, job)

    rival.put_many({"queue/job/0/a": "1", "queue/job/0/b": "2"})
    assert queue.run_next(db, take_long)
    assert {entry.key: entry.text for entry in rival.entries()} == {"done/1": "1", "done/2": "1"}


def test_a_job_with_two_workers_is_done_once(db: Client, rival: Client) -> None:
    def lose_lock(tx: Transaction, job: str) -> None:
        rival.delete("queue/lock/id")
        assert queue.run_next(rival, count_job)
        count_job(tx, job)

    rival.put("queue/job/0/id", "1")
    with pytest.raises(Error):
        queue.run_next(db, lose_lock)
    assert {entry.key: entry.text for entry in rival.entries()} == {"done/1": "1"}


def test_a_worker_outlasts_an_outage(server: TestServer, rival: Client, caplog: pytest.LogCaptureFixture) -> None:
    async def intercept(request: httpx.Request, forward: Callable[..., Awaitable[httpx.Response]]) -> httpx.Response:
        is_down = runs == ["1"] and caplog.text.count("will try again") < 2
        return await (refuse(request, forward) if is_down else forward(request))

    def handle(tx: Transaction, job: str) -> None:
        runs.append(job)
        count_job(tx, job)

    runs: list[str] = []
    rival.put_many({"queue/job/0/a": "1", "queue/job/0/b": "2"})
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

    queue.push(rival, "1")
    assert queue.run_next(rival, handle)
    assert values(rival, "queue/job/") == ["1"] and "TypeError" in caplog.text
