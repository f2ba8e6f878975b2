"""A lock guards the writes of its holder, and no other writes."""

import asyncio
import multiprocessing
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from contextvars import copy_context

import pytest
from support import PATIENT, TIMEOUT, Network, eventually, in_parallel, lose_response

import trandb
from trandb import LostError, Write

LONG = 1000
WRITES = {
    "put": lambda db: db.put("k", "new"),
    "put_if": lambda db: db.put("other", "", if_absent=True),
    "put_many": lambda db: db.put_many({"k": "", "other": ""}),
    "delete": lambda db: db.delete("k"),
    "delete_if_exists": lambda db: db.delete_if_exists("k"),
    "delete_range": lambda db: db.delete_range("k"),
    "add": lambda db: db.add("k"),
    "append": lambda db: db.append("k", "1"),
    "set_ttl": lambda db: db.set_ttl("k", LONG),
    "persist": lambda db: db.persist("k"),
    "commit": lambda db: db.commit(writes=[Write.add("k")]),
    "transaction": lambda db: db.transaction(lambda tx: tx.add("k")),
    "push": lambda db: trandb.Queue(db, "q").push(1),
}
ACQUISITIONS = {
    "lock": lambda db, **options: db.lock("lock", ttl=LONG, **options),
    "try_lock": lambda db, **options: db.try_lock("lock", ttl=LONG, **options),
    "campaign": lambda db, **options: db.election("lock").campaign("me", ttl=LONG, **options),
    "try_campaign": lambda db, **options: db.election("lock").try_campaign("me", ttl=LONG, **options),
}


@pytest.mark.parametrize("write_ids", [True, False])
@pytest.mark.parametrize("name", WRITES)
def test_a_former_holder_writes_nothing(server, rival, name, write_ids):
    with server.client(**PATIENT, write_ids=write_ids) as db:
        db.put("k", "1")
        lock = db.lock("lock", ttl=LONG)
        WRITES[name](db)
        rival.delete_range("", all=True)
        rival.put_many({"lock": "next holder", "k": "50"})
        before = list(rival.entries())
        with pytest.raises(LostError, match="did not happen"):
            WRITES[name](db)
        assert list(db.entries()) == before and not lock.is_held and not db.get("k").ttl


@pytest.mark.parametrize("guard", [True, False])
@pytest.mark.parametrize("name", ACQUISITIONS)
def test_a_guard_lasts_until_the_release(db, rival, name, guard):
    lock = ACQUISITIONS[name](db, guard=guard)
    rival.delete("lock")
    for _ in range(2):
        with pytest.raises(LostError) if guard else nullcontext():
            db.put("k", "")
    assert not lock.release() and db.put("k", "")


def test_the_end_of_a_block_ends_the_guard(db, rival):
    with db.lock("lock"):
        db.add("n")
    with pytest.raises(LostError, match="lock_lost"), db.lock("lock"):
        rival.delete("lock")
        db.add("n")
    with db.session() as session:
        db.lock("lock", session=session)
    assert db.add("n") == 2


@pytest.mark.parametrize("lost", [0, 1])
def test_nested_locks_both_guard(db, rival, lost):
    locks = [db.lock(key, ttl=LONG) for key in ("a/b, c=d", "é%")]
    db.add("n")
    rival.delete(locks[lost].key)
    with pytest.raises(LostError):
        db.add("n")
    assert [lock.is_held for lock in locks] == [lost == 1, lost == 0]
    locks[lost].release()
    assert db.add("n") == 2


def test_a_new_acquisition_replaces_a_lost_one(db, rival):
    for _ in range(2):
        db.election("leader").campaign("me")
        db.add("n")
        rival.delete("leader")


def test_a_function_does_not_run_again(db, rival):
    lock, runs = db.lock("lock", ttl=LONG), []
    rival.put("lock", "next holder")
    with pytest.raises(trandb.UnmetConditionError):
        db.transaction(lambda tx: (tx.require(lock), tx.add("n")))
    for key in ("n", "lock"):
        with pytest.raises(LostError):
            db.transaction(lambda tx, key=key: (runs.append(tx.get(key)), tx.add("n")))
    assert len(runs) == 2 and db.get("n") is None


@pytest.mark.parametrize("name", ["put", "put_if", "transaction"])
def test_a_refusal_survives_the_loss_of_its_response(server, rival, name):
    async def lose_once(request, forward):
        network.intercept = None
        return await lose_response(request, forward)

    with server.client(**PATIENT, transport=(network := Network())) as db:
        lock = db.lock("lock", ttl=LONG)
        rival.delete("lock")
        network.intercept = lose_once
        with pytest.raises(LostError):
            WRITES[name](db)
        assert not lock.is_held and db.count() == 0


def test_other_threads_clients_and_processes_are_not_guarded(db, rival):
    db.lock("lock", ttl=LONG)
    rival.delete("lock")
    rival.add("n")
    in_parallel(db.add, ["n"])
    child = multiprocessing.get_context("fork").Process(target=db.add, args=["n"])
    child.start()
    child.join(TIMEOUT)
    assert db.get("n").text == "3"


def test_another_thread_can_take_over_a_lock(db, rival):
    def use(lock):
        with pytest.raises(LostError, match="lock_lost"), lock:
            rival.delete("lock")
            db.add("n")

    assert in_parallel(trandb.Lock.release, [db.lock("lock")]) == [True]
    db.add("n")
    in_parallel(use, [lock := db.lock("lock")])
    lock.release()
    assert db.add("n") == 2


def test_another_threads_release_of_a_lost_lock_keeps_the_guard(db, rival):
    with db.lock("lock") as lock:
        rival.delete("lock")
        assert in_parallel(trandb.Lock.release, [lock]) == [False]
        with pytest.raises(LostError):
            db.add("n")
    assert db.add("n") == 1


def test_a_leader_that_changes_its_value_has_lost(db):
    with pytest.raises(LostError, match="lock_lost"), db.election("leader").campaign("old"):
        db.put("leader", "new", ttl=LONG)
        db.put("k", "")
    assert [entry.text for entry in db.entries()] == ["new"]


@pytest.fixture
async def client(server):
    async with server.async_client(**PATIENT) as client:
        yield client


@pytest.mark.anyio
@pytest.mark.parametrize("wrap", [lambda call: call, lambda call: asyncio.wait_for(call, TIMEOUT)], ids=range(2))
@pytest.mark.parametrize("name", ACQUISITIONS)
async def test_a_guard_covers_a_task_and_its_children(client, rival, name, wrap):
    async def write_later():
        await is_lost.wait()
        return await client.add("n")

    is_lost = asyncio.Event()
    older = asyncio.create_task(write_later())
    lock = await wrap(ACQUISITIONS[name](client))
    child = asyncio.create_task(write_later())
    rival.delete("lock")
    is_lost.set()
    for write in (child, client.add("n")):
        with pytest.raises(LostError):
            await write
    assert await older == 1 and not await wrap(lock.release()) and await client.add("n") == 2


@pytest.mark.anyio
async def test_a_lock_guards_the_task_that_awaits_it(client, rival):
    async def acquire(call):
        return await call

    await asyncio.create_task(acquire(client.lock("lock")))
    rival.delete("lock")
    await client.put("k", "")


@pytest.mark.anyio
@pytest.mark.parametrize("is_lost", [True, False])
async def test_a_task_outlives_its_block(client, rival, is_lost):
    async def write_later():
        await is_left.wait()
        await client.add("n")

    is_left = asyncio.Event()
    with pytest.raises(LostError) if is_lost else nullcontext():
        async with client.lock("lock"):
            child = asyncio.create_task(write_later())
            if is_lost:
                rival.delete("lock")
    is_left.set()
    with pytest.raises(LostError) if is_lost else nullcontext():
        await child
    assert await client.add("n") == (1 if is_lost else 2)


@pytest.mark.anyio
async def test_background_work_is_not_guarded(client, rival):
    async def count(tx, job=None):
        tx.add("n")

    await client.lock("lost", ttl=LONG)
    rival.delete("lost")
    trandb.Queue(rival, "q").push(1)
    trandb.AsyncQueue(client, "q").work(count)
    trandb.every(client, "report", 10**9, count)
    await asyncio.to_thread(eventually, lambda: rival.get_value("n") == b"2")
    async with client.lock("other") as other:
        assert await other.renew()
    assert rival.get("other") is None


@pytest.mark.anyio
@pytest.mark.parametrize("loss", ["none", "noticed", "unnoticed", "of the lock"])
async def test_a_task_outlives_its_session(client, rival, loss):
    async def write_later():
        await is_closed.wait()
        await client.add("n")

    is_closed, session = asyncio.Event(), await client.session(ttl=LONG)
    lock = await client.lock("lock", session=session)
    child = asyncio.create_task(write_later())
    if loss == "of the lock":
        rival.delete("lock")
    elif loss != "none":
        rival.session_by_id(session.id).close()
    if loss != "unnoticed":
        await lock.renew()
    await asyncio.gather(session.close())
    is_closed.set()
    with pytest.raises(LostError) if loss != "none" else nullcontext():
        await child
    assert await client.add("n") == (2 if loss == "none" else 1)


def slow_writes():
    """Returns a network that delays guarded writes, and the response to a release."""

    async def delay(request, forward):
        await asyncio.sleep(0.5 * is_guarded(request))
        response = await forward(request)
        if request.method == "DELETE":
            network.has_deleted = True
            await asyncio.sleep(0.5)
        return response

    network = Network(delay)
    network.has_deleted = False
    return network


def is_guarded(request):
    return "Trandb-Lock" in request.headers


@pytest.mark.anyio
@pytest.mark.parametrize("has_session", [False, True])
async def test_a_release_fails_no_write_of_a_task(server, has_session):
    async def write_later():
        await asyncio.to_thread(eventually, lambda: network.has_deleted)
        return await client.add("n")

    async with server.async_client(**PATIENT, transport=(network := slow_writes())) as client:
        session = await client.session(ttl=LONG) if has_session else None
        lock = await client.lock("lock", ttl=LONG, session=session)
        writes = asyncio.gather(client.add("n"), write_later())
        await asyncio.to_thread(eventually, lambda: any(map(is_guarded, network.requests)))
        await (session or lock).close()
        assert await writes == [1, 2]


def test_a_release_fails_no_write_of_a_thread(server):
    def write_later():
        eventually(lambda: network.has_deleted)
        return db.add("n")

    with server.client(**PATIENT, transport=(network := slow_writes())) as db, ThreadPoolExecutor() as threads:
        with db.lock("lock", ttl=LONG):
            writes = [threads.submit(copy_context().run, write) for write in (lambda: db.add("n"), write_later)]
            eventually(lambda: any(map(is_guarded, network.requests)))
        assert [write.result() for write in writes] == [1, 2]


def test_a_signal_handler_does_not_wait_for_the_write_that_it_interrupts(server, stack):
    async def interrupt(request, forward):
        response = await forward(request)
        if is_guarded(request):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
            await asyncio.to_thread(eventually, lambda: releases)
        return response

    releases, options = [], PATIENT | {"timeout": 10 * TIMEOUT}
    previous = signal.signal(signal.SIGUSR1, lambda *_: releases.append(lock.release()))
    stack.callback(signal.signal, signal.SIGUSR1, previous)
    with server.client(**options, transport=Network(interrupt)) as db:
        lock = db.lock("lock", ttl=LONG)
        assert db.add("n") == 1 and releases == [True]


@pytest.mark.anyio
@pytest.mark.parametrize("wrap", [lambda call: call, asyncio.ensure_future], ids=range(2))
async def test_a_replaced_lock_does_not_come_back(client, rival, wrap):
    await client.lock("lock", ttl=LONG)
    rival.delete("lock")
    await (await wrap(client.lock("lock"))).release()
    assert await client.add("n") == 1


def test_a_block_keeps_the_guard_of_its_lost_lock(db, rival):
    with pytest.raises(LostError, match="lock_lost"), db.lock("lock", ttl=LONG):
        rival.delete("lock")
        db.lock("lock").release()
        db.add("n")
