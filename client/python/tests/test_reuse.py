"""A block never runs under something that has ended, or that another block will end."""

import asyncio

import pytest
from support import PATIENT, in_parallel

import trandb

HOLDINGS = [lambda db: db.lock("k"), lambda db: db.election("k").campaign("ada"), lambda db: db.session()]


def assert_refused(resource, kind, reason):
    with pytest.raises(kind, match=f"{reason}.*for each block"), resource:
        pytest.fail("the block ran")


@pytest.mark.parametrize("acquire", HOLDINGS)
def test_a_holding_serves_one_block(db, acquire):
    with acquire(db) as held:
        in_parallel(lambda _: assert_refused(held, RuntimeError, "another block"), range(2))
        assert_refused(held, RuntimeError, "another block")
        assert held.renew()
    assert_refused(held, trandb.ClosedError, "has ended")
    with acquire(db) as held:
        held.close()
    assert_refused(held, trandb.ClosedError, "has ended")


@pytest.mark.parametrize("acquire", HOLDINGS)
def test_a_lost_holding_is_refused_and_freed(clock, db, acquire):
    held = acquire(db)
    clock.suspend(100)
    assert_refused(held, trandb.LostError, "may have ended")
    assert db.count() == 0
    assert_refused(held, trandb.ClosedError, "has ended")


def test_a_watch_is_refused_after_its_block(db):
    with db.watch() as watch:
        pass
    assert_refused(watch, trandb.ClosedError, "has ended")


def test_a_session_that_another_client_renews_can_be_entered(db, rival):
    session = db.session()
    with rival.session_by_id(session.id):
        pass
    assert not session.renew()


@pytest.mark.anyio
@pytest.mark.parametrize("acquire", HOLDINGS)
async def test_an_async_holding_and_its_call_serve_one_block(server, acquire):
    async def enter(resource, kind):
        with pytest.raises(kind, match="for each block"):
            async with resource:
                pytest.fail("the block ran")

    async with server.async_client(**PATIENT) as db:
        call = acquire(db)
        with pytest.raises((TypeError, AttributeError)), call:
            pytest.fail("the block ran")
        async with call as held:
            await asyncio.gather(enter(held, RuntimeError), enter(call, RuntimeError))
            assert await held.renew() and not callable(held)
        await enter(held, trandb.ClosedError)
        await enter(call, RuntimeError)
