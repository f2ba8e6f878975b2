"""Iterators, watches and transactions that several threads or tasks use at once."""

import asyncio
import copy
import pickle
import sys
import threading
import time
from contextlib import suppress

import pytest
from support import PATIENT, TIMEOUT, Network, in_parallel, refuse

import trandb

KEYS = [f"k/{number:02}" for number in range(12)]


def interleaved(function, count=4):
    """Runs threads that give way to each other at each line of the code that they share."""
    barrier = threading.Barrier(count)

    def give_way(frame, event, argument):
        if frame.f_code.co_filename.endswith(("_reader.py", "_stream.py", "_transaction.py", "_workspace.py")):
            time.sleep(1e-4)
            return give_way

    def main(number):
        barrier.wait(TIMEOUT)
        sys.settrace(give_way)
        return function(number)

    return in_parallel(main, range(count))


@pytest.mark.parametrize("limit", [None, 7])
def test_each_row_goes_to_one_thread(db, limit):
    db.put_many(dict.fromkeys(KEYS, ""))
    rows = db.keys(page_size=5, limit=limit)
    assert sorted(row.key for share in interleaved(lambda _: list(rows)) for row in share) == KEYS[:limit]


@pytest.mark.anyio
@pytest.mark.parametrize("mishap", [None, asyncio.CancelledError, trandb.UnavailableError])
async def test_each_row_goes_to_one_task(server, db, mishap):
    async def intercept(request, forward):
        if mishap and len(network.requests) == 2:
            if mishap is asyncio.CancelledError:
                asyncio.current_task().cancel()
                await asyncio.sleep(0)
            await refuse(request, forward)
        return await forward(request)

    async def read():
        async for row in rows:
            found.append(row.key)

    db.put_many(dict.fromkeys(KEYS, ""))
    network, found = Network(intercept), []
    async with server.async_client(**PATIENT | {"retries": 0}, transport=network) as client:
        rows = client.entries(page_size=5)
        endings = await asyncio.gather(*(read() for _ in range(4)), return_exceptions=True)
    assert found == KEYS
    assert [type(ending) for ending in endings if ending] == ([mishap] if mishap else [])


def test_each_event_goes_to_one_thread(db):
    with db.watch() as watch:
        for key in KEYS:
            db.put(key, "")
        shares = interleaved(lambda _: [watch.next(TIMEOUT) for _ in range(3)])
    assert sorted(event.changes[0].key for share in shares for event in share) == KEYS


def test_threads_commit_a_transaction_once(db):
    def commit(_):
        with suppress(trandb.UnknownOutcomeError):
            tx.commit()

    tx = db.begin()
    tx.add("n")
    interleaved(commit)
    assert db.get_value("n") == b"1"


def test_a_write_that_the_commit_overtakes_is_refused(db):
    class Overtaken:
        @property
        def id(self):
            in_parallel(lambda _: tx.commit(), [0])
            return session.id

    tx = db.begin()
    with db.session() as session, pytest.raises(trandb.ClosedError):
        tx.put("k", "", session=Overtaken())


def test_the_commit_checks_the_ranges_of_all_threads(db):
    tx = db.begin()
    interleaved(lambda number: tx.get_range(KEYS[number]), len(KEYS))
    db.put_many(dict.fromkeys(KEYS, ""))
    assert len(tx._inner._open_state.read_checks()) == len(KEYS)
    with pytest.raises(trandb.ConflictError):
        tx.commit()


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, pickle.dumps])
@pytest.mark.parametrize("kind", [trandb.Client, trandb.AsyncClient])
def test_a_transaction_has_no_copies(server, kind, duplicate):
    with pytest.raises(TypeError, match="a transaction cannot be"):
        duplicate(kind(server.url).begin())
