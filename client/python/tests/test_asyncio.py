"""Both clients share their core, so these tests cover only what differs."""

import asyncio
import time

import pytest
from support import PATIENT, TIMEOUT, Network

import trandb

pytestmark = pytest.mark.anyio


@pytest.fixture
async def db(server):
    async with server.async_client(**PATIENT, transport=None) as client:
        yield client


async def test_tasks_share_a_client(db):
    async def increment(tx):
        tx.put("t", str(int(await tx.get("t") or 0) + 1))

    sums = await asyncio.gather(*(db.add("n") for _ in range(300)))
    await asyncio.gather(*(db.transaction(increment) for _ in range(8)))
    assert sorted(sums) == list(range(1, 301))
    assert [entry.text async for entry in db.entries(page_size=1)] == ["300", "8"]


async def test_a_resource_is_awaited_or_entered(db):
    lock = await asyncio.create_task(db.lock("lock", ttl=1000))
    async with db.watch() as watch, db.session(1000) as session, db.snapshot() as snapshot:
        await db.put("k", "", session=session)
        assert await snapshot.count() == 1 and await lock.renew()
        with pytest.raises(asyncio.TimeoutError):
            async for _ in watch:
                await asyncio.wait_for(watch.next(), 0.05)
        assert await lock.release()
        assert (await watch.next(TIMEOUT)).changes[0].op == "delete"
    assert await db.count() == 0


async def test_the_loss_of_a_lock_cancels_its_work(db):
    async with db.session(1000) as session:
        lock = await db.lock("lock", session=session)
        assert (await lock.hold(db.get("lock"))).version == lock.version
        work = asyncio.create_task(asyncio.Event().wait())
        holding = asyncio.create_task(lock.hold(work))
    with pytest.raises(trandb.LostError):
        await holding
    assert work.cancelled()


async def test_a_cancelled_acquisition_frees_its_key(server, db):
    async def stall(request, forward):
        response = await forward(request)
        if request.method == "PUT" and not written.is_set():
            written.set()
            await response.aclose()
            await asyncio.Event().wait()
        return response

    written = asyncio.Event()
    async with server.async_client(**PATIENT, transport=Network(stall)) as stalled:
        acquiring = asyncio.create_task(stalled.lock("lock", ttl=1000))
        await written.wait()
        assert await db.get("lock")
        acquiring.cancel()
        await db.lock("lock", wait=TIMEOUT)
    assert acquiring.cancelled()


async def test_cancelled_calls_free_their_connections(server):
    async with trandb.AsyncClient(
        server.url, timeout=TIMEOUT, retries=trandb.Retries(count=0), max_connections=1
    ) as db:
        for steps in range(25):
            task = asyncio.create_task(db.get("k"))
            for _ in range(steps):
                # The response arrives meanwhile, so each step of the request is cancelled once.
                time.sleep(0.003)  # noqa: ASYNC251
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            assert await db.get("k") is None
    assert not [task for task in asyncio.all_tasks() if "trandb" in task.get_coro().cr_code.co_filename.split("/")[-2]]


def test_a_client_serves_one_loop_after_another(server):
    db = server.async_client(**PATIENT)
    assert [asyncio.run(db.add("n")) for _ in range(2)] == [1, 2]


async def test_a_transaction_with_work_under_way_is_refused(db):
    async def credit(tx):
        tx.put("bob", await tx.get("bob") or "1")

    async def transfer(tx, begin):
        tx.add("ada", -1)
        forgotten.append(begin(tx))

    forgotten = []
    for begin in (lambda tx: asyncio.create_task(credit(tx)), lambda tx: tx.get("bob")):
        with pytest.raises(trandb.InvalidArgumentError, match="await"):
            await db.transaction(lambda tx, begin=begin: transfer(tx, begin))
        with pytest.raises(trandb.ClosedError):
            await forgotten.pop()
    assert await db.count() == 0


async def test_work_that_ends_after_a_loss_has_no_result(clock, db):
    async def work():
        clock.suspend(1000)

    lock = await db.lock("lock", ttl=1000)
    with pytest.raises(trandb.LostError):
        await lock.hold(work())


@pytest.mark.parametrize("depth", [1, 2, 8])
@pytest.mark.parametrize("is_managed", [False, True])
async def test_a_forgotten_gather_is_refused(db, depth, is_managed):
    async def credit(tx, depth):
        if depth > 1:
            await asyncio.gather(credit(tx, depth - 1))
        else:
            tx.put("bob", await tx.get("bob") or "1")

    async def transfer(tx):
        tx.add("ada", -1)
        asyncio.gather(credit(tx, depth), return_exceptions=True)
        if not is_managed:
            await tx.commit()

    with pytest.raises(trandb.InvalidArgumentError, match="await"):
        await (db.transaction(transfer) if is_managed else transfer(db.begin()))
    assert await db.count() == 0


@pytest.mark.parametrize("is_managed", [True, False])
async def test_a_task_that_is_halfway_prevents_the_commit(db, is_managed):
    resumed, tasks = asyncio.Event(), []

    async def transfer(tx):
        tx.add("a", -10)
        await resumed.wait()
        tx.add("b", 10)

    async def forget(tx):
        tasks.append(asyncio.create_task(transfer(tx)))
        await asyncio.sleep(0)
        return tx

    with pytest.raises(trandb.InvalidArgumentError):
        await (db.transaction(forget) if is_managed else (await forget(db.begin())).commit())
    resumed.set()
    with pytest.raises(trandb.ClosedError):
        await tasks[0]
    assert await db.count() == 0


async def test_a_returned_future_must_be_done(db):
    async def work(tx):
        tx.add("n")
        return {"results": [future]}

    future = asyncio.Future()
    with pytest.raises(TypeError):
        await db.transaction(work)
    future.set_result(None)
    await db.transaction(work)
    assert await db.get_value("n") == b"1"


async def test_older_unrelated_and_committing_tasks_may_go_on(db):
    jobs = asyncio.Queue()

    async def serve():
        while True:
            (await jobs.get()).add("n")
            jobs.task_done()

    async def work(tx):
        tasks.append(asyncio.create_task(asyncio.Event().wait()))
        jobs.put_nowait(tx)
        await asyncio.gather(jobs.join(), tx.get("other"))

    async def finish(tx):
        tx.add("n")
        await asyncio.shield(tx.commit())

    tasks = [asyncio.create_task(serve())]
    await db.transaction(work)
    await asyncio.create_task(finish(db.begin()))
    assert all([task.cancel() for task in tasks]) and await db.get_value("n") == b"2"
