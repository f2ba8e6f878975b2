"""A wrong program gets an error and writes nothing, and a right one gets no error."""

import asyncio
import logging
import sys
import threading

import pytest
from support import PATIENT, TIMEOUT, eventually

import trandb
from trandb import Check, InvalidArgumentError, Write


def test_a_condition_has_no_truth_value():
    with pytest.raises(TypeError, match=r"tx\.require"):
        bool(Check.at_least("stock", 5))


@pytest.mark.parametrize("check", [Check.at_least("n", 0), Check.between("n", 0, 9)])
def test_a_bound_of_zero_beside_a_subtraction_is_refused(db, check):
    with pytest.raises(InvalidArgumentError, match=r"write Check\.at_least\('n', 5\)"):
        db.commit(checks=iter([check]), writes=iter([Write.add("n", -5)]))
    assert db.count() == 0


def test_other_bounds_are_accepted(db):
    def overdraw(tx):
        tx.require(Check.at_least("n", 0))
        tx.add("n", -5)
        tx.require(Check.at_least("n", -5))

    db.commit(checks=[Check.at_least("n", 0)], writes=[Write.add("n", 15), Write.add("other", -5)])
    db.commit(checks=[Check.at_least("n", 5)], writes=[Write.add("n", -5)])
    db.commit(checks=[Check.at_least("n", 0), Check.at_least("n", 5)], writes=[Write.add("n", -5)])
    db.commit(checks=[Check.at_least("n", 0), Check.equals("n", "5")], writes=[Write.add("n", -5)])
    db.transaction(overdraw)
    assert db.get("n").text == "-5"


@pytest.mark.parametrize(
    ("call", "advice"),
    [
        (lambda db: db.put("k", ""), "tx.put"),
        (lambda db: db.put_many({"k": ""}), "tx.put"),
        (lambda db: db.delete_range("k"), "tx.put"),
        (lambda db: trandb.Queue(db, "q").push(1), "tx=tx"),
        (lambda db: db.transaction(lambda inner: inner.add("k")), "another transaction"),
        (lambda db: db.begin().get("k"), "another transaction"),
        (lambda db: db.get("k"), "tx.get"),
        (lambda db: db.stat("k"), "tx.get"),
        (lambda db: db.get_many(["a", "b"]), "tx.get"),
        (lambda db: db.commit(reads=["a"]), "tx.get"),
        (lambda db: list(db.entries()), "tx.get"),
        (lambda db: db.count(), "tx.get"),
    ],
)
def test_the_client_is_refused_inside_its_function(db, call, advice):
    with pytest.raises(InvalidArgumentError, match=advice):
        db.transaction(lambda tx: (tx.get("k"), tx.put("log", ""), call(db)))
    assert db.count() == 0


def test_an_earlier_transaction_cannot_commit_inside_a_function(db):
    earlier = db.begin()
    earlier.put("k", "")
    with pytest.raises(InvalidArgumentError, match="another transaction"):
        db.transaction(lambda tx: earlier.commit())
    earlier.rollback()
    assert db.count() == 0


def test_other_calls_during_a_function_are_accepted(db, rival):
    def work(tx):
        tx.put("k", "")
        rival.put("rival", "")
        with db.lock("lock", session=session) as lock, db.election("leader").campaign(""), db.snapshot() as snapshot:
            assert lock.renew() and snapshot.get("rival") and db.stale().get("rival").value
        thread = threading.Thread(target=db.put, args=("thread", ""))
        thread.start()
        thread.join(TIMEOUT)
        return tx

    session = db.session()
    ended, manual = db.transaction(work), db.begin()
    assert db.put("later", "") and db.get("thread") and ended and manual


@pytest.mark.anyio
async def test_only_the_tasks_of_a_function_are_refused(server):
    async def work(tx):
        has_begun.set()
        await unrelated
        async with db.election("unrelated").observe() as leaders:
            assert await leaders.next()
        queue.work(handle)
        await asyncio.wait_for(has_run.wait(), TIMEOUT)

    async def start_task(tx):
        tx.put("log", "")
        await asyncio.gather(db.put("k", ""), return_exceptions=True)

    async def write():
        await has_begun.wait()
        await db.put("unrelated", "")

    async def handle(tx, job):
        has_run.set()

    async with server.async_client(**PATIENT) as db:
        has_begun, has_run, queue = asyncio.Event(), asyncio.Event(), trandb.AsyncQueue(db, "q")
        await queue.push(1)
        unrelated = asyncio.create_task(write())
        await db.transaction(work)
        with pytest.raises(InvalidArgumentError):
            await db.transaction(start_task)
        assert await db.get_many(["k", "log"]) == [None, None]


def test_a_job_may_only_count_through_the_client(db):
    queue = trandb.Queue(db, "q")
    for call in ("count", "get"):
        queue.push(call)
    with queue.work(lambda tx, call: tx.put(f"done/{call}", str(getattr(db, call)("k"))), attempts=1):
        eventually(lambda: queue.count() == 0)
    assert [row.key for row in db.keys("done/")] == ["done/count"]
    assert ["tx.get" in letter.error for letter in queue.dead_letters()] == [True]


@pytest.fixture
def unraisable(monkeypatch):
    errors = []
    monkeypatch.setattr(sys, "unraisablehook", lambda report: errors.append(str(report.exc_value)))
    return errors


@pytest.mark.parametrize("write", [lambda tx: tx.put("k", ""), lambda tx: tx.delete_range("k")])
def test_a_dropped_transaction_with_writes_is_reported(db, unraisable, write):
    write(db.begin())
    (error,) = unraisable
    assert "'k'" in error and "commit() or rollback()" in error and db.count() == 0


def test_an_ended_or_reading_transaction_is_not_reported(db, unraisable):
    db.begin().get("k")
    for end in ("commit", "rollback"):
        tx = db.begin()
        tx.put("k", "")
        getattr(tx, end)()
    del tx
    with pytest.raises(ZeroDivisionError):
        db.transaction(lambda tx: (tx.put("k", ""), 1 / 0))
    assert not unraisable


@pytest.mark.parametrize(
    ("is_own_close", "causes"),
    [(True, []), (False, ["its session is lost: the server has ended it", "the server has ended it"])],
)
def test_the_log_has_the_true_cause_of_an_end(db, rival, caplog, is_own_close, causes):
    before = set(threading.enumerate())
    session = db.session(1000)
    db.lock("lock", session=session)
    with caplog.at_level(logging.WARNING, "trandb"):
        (session if is_own_close else rival.session_by_id(session.id)).close()
        assert not session.renew()
        db.close()
        eventually(lambda: set(threading.enumerate()) <= before)
    assert sorted(message.partition(" is lost: ")[2] for message in caplog.messages) == causes
