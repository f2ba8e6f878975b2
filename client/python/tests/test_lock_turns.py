"""A worker that takes a lock in a loop must leave turns to others."""

import asyncio
import math
import random
from unittest.mock import AsyncMock

import pytest
from support import PATIENT, Network

import trandb
from trandb._key_waiter import KeyWaiter

pytestmark = pytest.mark.anyio


async def test_a_newcomer_does_not_pass_the_queue(server):
    stalled, resumed = asyncio.Event(), asyncio.Event()

    async def stall_first(request, forward):
        if not stalled.is_set():
            stalled.set()
            await resumed.wait()
        return await forward(request)

    async with server.async_client(**PATIENT, transport=Network(stall_first)) as db:
        first = asyncio.create_task(db.lock("lock"))
        await stalled.wait()
        with pytest.raises(trandb.NotAcquiredError, match="not acquired within"):
            await db.lock("lock", wait=0.05)
        resumed.set()
        assert await (await first).release()


@pytest.mark.parametrize(("held", "pause"), [(0.5, 0.05), (5, 0.1)])
async def test_a_client_pauses_after_its_release(server, monkeypatch, held, pause):
    time = 1000
    monkeypatch.setattr("time.clock_gettime", lambda _: time)
    async with server.async_client(**PATIENT, transport=None) as db:
        monkeypatch.setattr(db._sender.runtime, "sleep", sleep := AsyncMock())
        async with db.lock("lock"):
            time += held
        await db.lock("other")
        sleep.assert_not_called()
        await db.lock("lock")
        sleep.assert_called_once_with(pytest.approx(pause))


async def test_a_waiter_skips_some_backoffs(monkeypatch):
    monkeypatch.setattr("trandb._key_waiter.JITTER", random.Random(1))
    monkeypatch.setattr("trandb._key_waiter.now", lambda: 0)
    waiter = KeyWaiter(None, "lock")
    waiter.next_change = AsyncMock(side_effect=["delete", TimeoutError] * 320)
    for _ in range(320):
        await waiter.wait_until_free(math.inf)
    assert 10 <= [call.args for call in waiter.next_change.mock_calls].count((0,)) <= 40
