"""A wrong program does not pass silently, and a right one gets no warning."""

import asyncio
import logging
import threading
import warnings
from contextlib import contextmanager

import pytest
from support import PATIENT, TIMEOUT, eventually

from trandb import Check, Write

pytestmark = pytest.mark.filterwarnings("error::UserWarning")


@contextmanager
def warns_here(message):
    with pytest.warns(UserWarning, match=message) as warned:
        yield
    assert [warning.filename for warning in warned if warning.category is UserWarning] == [__file__]


def test_a_condition_has_no_truth_value():
    with pytest.raises(TypeError, match=r"tx\.require"):
        bool(Check.at_least("stock", 5))


@pytest.mark.parametrize("check", [Check.at_least("n", 0), Check.between("n", 0, 9)])
def test_a_bound_of_zero_beside_a_subtraction_warns(db, check):
    with warns_here("before its writes"):
        db.commit(checks=iter([check]), writes=iter([Write.add("n", -5)]))
    assert db.get("n").text == "-5"


def test_other_bounds_do_not_warn(db):
    def overdraw(tx):
        tx.add("n", -5)
        tx.require(Check.at_least("n", -5))

    db.commit(checks=[Check.at_least("n", 0)], writes=[Write.add("n", 5), Write.add("other", -5)])
    db.commit(checks=[Check.at_least("n", 5)], writes=[Write.add("n", -5)])
    db.transaction(overdraw)


@pytest.mark.parametrize(
    "write",
    [
        lambda db: db.put("k", ""),
        lambda db: db.put_many({"k": ""}),
        lambda db: db.delete_range("k"),
        lambda db: db.transaction(lambda inner: inner.add("k")),
    ],
)
def test_a_write_on_the_client_inside_a_function_warns(db, write):
    with warns_here("commits at once"):
        db.transaction(lambda tx: (tx.get("k"), write(db)))


def test_a_write_that_causes_its_own_conflict_warns_in_the_second_run(db):
    def work(tx):
        runs.append(tx.get("n"))
        tx.put("log", "")
        db.add("n")

    runs = []
    with pytest.raises(UserWarning, match="commits at once"):
        db.transaction(work)
    assert runs == [None, b"1"]


def test_other_writes_during_a_function_do_not_warn(db, rival):
    def work(tx):
        tx.put("k", "")
        rival.put("rival", "")
        with db.lock("lock"):
            db.commit(reads=["a", "b"])
        thread = threading.Thread(target=db.put, args=("thread", ""))
        thread.start()
        thread.join(TIMEOUT)
        return tx

    ended, manual = db.transaction(work), db.begin()
    assert db.put("later", "") and db.get("thread") and ended and manual


@pytest.mark.anyio
async def test_only_the_tasks_of_a_function_warn(server):
    async def work(tx):
        has_begun.set()
        await unrelated
        with pytest.raises(UserWarning, match="commits at once"):
            await asyncio.create_task(db.put("k", ""))

    async def write():
        await has_begun.wait()
        await db.put("unrelated", "")

    async with server.async_client(**PATIENT) as db:
        has_begun, unrelated = asyncio.Event(), asyncio.create_task(write())
        await db.transaction(work)


@pytest.mark.parametrize("write", [lambda tx: tx.put("k", ""), lambda tx: tx.delete_range("k")])
def test_a_dropped_transaction_with_writes_warns(db, write):
    with warns_here("writes are lost"):
        write(db.begin())


def test_an_ended_or_reading_transaction_does_not_warn(db):
    with warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always")
        db.begin().get("k")
        for end in ("commit", "rollback"):
            tx = db.begin()
            tx.put("k", "")
            getattr(tx, end)()
        del tx
        with pytest.raises(ZeroDivisionError):
            db.transaction(lambda tx: (tx.put("k", ""), 1 / 0))
    assert not [warning for warning in warned if warning.category is UserWarning]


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
