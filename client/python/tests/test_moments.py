"""Loops over many pages, and deletions of large ranges, beside writers."""

import asyncio
import subprocess
import sys
import time

import httpx
import pytest
from support import PATIENT, TIMEOUT, Network, command, eventually, refuse

import trandb
from trandb import Range, Write
from trandb.testing import TestServer

KEYS = [f"k/{number}" for number in range(6)]


@pytest.fixture
def network():
    return Network()


@pytest.fixture
def db(server, rival, network):
    rival.put_many(dict.fromkeys(KEYS, "old"))
    with server.client(**PATIENT | {"retries": 0}, transport=network) as client:
        yield client
    assert not snapshots(server)


def snapshots(server):
    listed = httpx.get(f"{server.url}/snapshots", trust_env=False).json()["snapshots"]
    return [row["snapshot"] for row in listed]


def holds(network):
    return sum("hold" in request.url.params for request in network.requests)


def rewrite(db):
    db.commit(writes=[Write.delete("k/2"), Write.put("k/22", "new"), Write.put("k/3", "new")])


@pytest.mark.parametrize("keys", ["", "k/", Range(start="k/", end="k0")], ids=range(3))
@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("call", ["keys", "entries"])
def test_a_loop_reads_one_moment(server, db, rival, call, reverse, keys):
    before = [(row.key, row.version) for row in db.key_page(reverse=reverse).keys]
    rows = getattr(db, call)(keys, page_size=2, reverse=reverse)
    first = next(rows)
    rewrite(rival)
    assert [(row.key, row.version) for row in (first, *rows)] == before
    eventually(lambda: not snapshots(server))


@pytest.mark.anyio
async def test_a_task_reads_one_moment(server, db, rival):
    async with server.async_client(**PATIENT) as client:
        found = []
        async for entry in client.entries(page_size=2):
            found.append(entry.text)
            rewrite(rival)
        assert found == ["old"] * len(KEYS)
        async for _ in client.keys(page_size=2):
            break
        await asyncio.to_thread(eventually, lambda: not snapshots(server))
        await anext(kept := client.keys(page_size=2))
    assert kept and not snapshots(server)


@pytest.mark.parametrize("call", ["keys", "entries"])
def test_an_inconsistent_loop_reads_the_present(db, rival, network, call):
    rows = getattr(db, call)(page_size=2, consistent=False)
    next(rows)
    rewrite(rival)
    assert "k/22" in [row.key for row in rows] and not holds(network)


def test_a_loop_needs_only_the_right_to_read_its_range(tmp_path):
    token = command("token", "new", "--name", "app", "--read", "k/", "--write", "k/", "--append", tmp_path / "tokens")
    with TestServer("--tokens", tmp_path / "tokens") as server:
        db = server.client(**PATIENT, token=token.strip())
        db.put_many(dict.fromkeys(KEYS, ""))
        for scan, keys in [(db.entries, "k/"), (db.keys, Range(start="k/0", end="k/9"))]:
            assert [row.key for row in scan(keys, page_size=2)] == KEYS


def test_single_pages_pass_the_option_on(db, network):
    for options in ({}, {"consistent": True}, {"consistent": False}):
        assert db.count(**options) == len(db.key_page(**options).keys) == len(db.folder_page("k/", "/", **options).keys)
    assert [request.url.params.get("consistent") for request in network.requests] == [None] * 6 + ["false"] * 3


def test_only_a_loop_of_several_pages_opens_a_snapshot(server, db, network):
    with db.snapshot() as snapshot:
        for rows in (db.keys(limit=2), snapshot.keys(page_size=2), db.stale().entries(page_size=2)):
            assert list(rows)
    assert not holds(network)
    assert next(rows := db.entries()) and not snapshots(server) and list(rows)


def test_a_short_page_begins_again(db, rival, network):
    rival.delete_range("k/")
    for key in KEYS:
        rival.put(key, bytes(4 * 1024 * 1024))
    rows = db.entries(limit=len(KEYS))
    first = next(rows)
    rival.delete_range("k/5")
    assert [row.key for row in (first, *rows)] == KEYS and holds(network) == 1


def test_each_end_of_a_loop_closes_its_snapshot(server, db):
    for _ in db.keys(page_size=2):
        assert snapshots(server)
        break
    with pytest.raises(LookupError):
        for _ in db.keys(page_size=2):
            raise LookupError
    assert len(list(limited := db.keys(page_size=2, limit=3))) == 3
    eventually(lambda: not snapshots(server))
    next(kept := db.keys(page_size=2))
    db.close()
    assert limited and kept and not snapshots(server)


def test_a_closed_iterator_ends_with_its_snapshot(server, db):
    with db.keys(page_size=2) as rows:
        next(rows)
    next(others := db.entries(page_size=2))
    others.close()
    eventually(lambda: not snapshots(server))
    assert not [*rows, *others]


@pytest.mark.anyio
@pytest.mark.parametrize("page", [0, 1])
async def test_an_iterator_closes_during_a_fetch(server, db, page):
    async def close_first(request, forward):
        if request.url.path == "/keys" and len(found) == page:
            await rows.close()
            await asyncio.to_thread(eventually, lambda: not snapshots(server))
        return await forward(request)

    found = []
    async with server.async_client(**PATIENT, transport=Network(close_first)) as client:
        async with client.keys(page_size=1) as rows:
            async for row in rows:
                found.append(row)
        await asyncio.to_thread(eventually, lambda: not snapshots(server))
    assert len(found) == page


def test_a_slow_first_page_opens_one_snapshot(server, db, monkeypatch):
    async def delay(request, forward):
        await asyncio.sleep(0.5 * ("hold" in request.url.params))
        return await forward(request)

    monkeypatch.setattr("trandb._clock._SILENCE_SECONDS", 0.05)
    with server.client(**PATIENT, transport=(network := Network(delay))) as client:
        assert len(list(client.keys(page_size=2))) == len(KEYS) and holds(network) == 1


def test_the_end_of_a_program_closes_its_snapshot(server, db):
    program = "import sys, trandb; next(rows := trandb.Client(sys.argv[1]).keys(page_size=2))"
    subprocess.run([sys.executable, "-B", "-c", program, server.url], check=True, timeout=TIMEOUT)
    assert not snapshots(server)


def test_a_slow_step_keeps_the_moment(db, monkeypatch):
    for module in ("_hold", "_scan"):
        monkeypatch.setattr(f"trandb.{module}.HOLD_SECONDS", 4)
    monkeypatch.setattr("trandb._hold._RENEWAL_SECONDS", 1)
    next(rows := db.keys(page_size=2))
    time.sleep(6)
    assert len(list(rows)) == len(KEYS) - 1


def test_a_lost_moment_is_an_error(server, db, rival):
    next(rows := db.keys(page_size=1))
    rival.snapshot_by_id(*snapshots(server)).close()
    for _ in range(2):
        with pytest.raises(trandb.SnapshotGoneError, match="pass consistent=False"):
            next(rows)


def test_a_failed_loop_goes_on_at_once_or_closes(server, db, rival, network, clock):
    def fail():
        network.intercept = refuse
        with pytest.raises(trandb.UnavailableError):
            next(rows)
        network.intercept = None

    next(rows := db.entries(page_size=1))
    next(rows)
    fail()
    rewrite(rival)
    assert next(rows).key == "k/2"
    fail()
    clock.suspend(10)
    eventually(lambda: not snapshots(server))


def test_a_hanging_close_does_not_delay_the_loop(db, network):
    async def hang(request, forward):
        while request.method == "DELETE" and network.intercept:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        return await forward(request)

    network.intercept = hang
    assert len(list(db.keys(page_size=2))) == len(KEYS)
    network.intercept = None


def test_a_queue_opens_no_snapshot(db, network):
    queue = trandb.Queue(db, "q")
    db.transaction(lambda tx: [queue.push(n, tx=tx, delay=1000 * (n < 2)) for n in range(70)])
    with queue.work(lambda tx, job: None):
        eventually(lambda: queue.count() == 2 and any(request.url.path == "/watch" for request in network.requests))
    listings = [request for request in network.requests if request.url.path in ("/keys", "/count")]
    assert {request.url.params.get("consistent") for request in listings} == {"false"} and not holds(network)


@pytest.fixture
def large_range(rival):
    for part in range(11):
        rival.put_many({f"k/large/{part:02}/{n}": "" for n in range(1000)})


def test_a_deletion_finds_a_key_that_moves_behind_it(db, rival, network, large_range):
    async def rename(request, forward):
        response = await forward(request)
        if request.method == "POST" and network.intercept:
            network.intercept = None
            rival.commit(writes=[Write.delete("k/large/10/0"), Write.put("k/0", "moved")])
        return response

    network.intercept = rename
    assert db.delete_range("k/") == 11_000 + len(KEYS) and db.count() == 0


def test_a_deletion_fails_if_writers_outrun_it(db, rival, network, monkeypatch):
    async def refill(request, forward):
        response = await forward(request)
        if request.method == "POST":
            rival.put_many(dict.fromkeys(KEYS, "new"))
        return response

    monkeypatch.setattr("trandb._writer.RANGE_KEYS_MAX", len(KEYS) - 1)
    network.intercept = refill
    with pytest.raises(trandb.UnavailableError, match="stop the writers"):
        db.delete_range("k/")
