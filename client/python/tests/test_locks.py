"""Sessions, locks and elections."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from support import PATIENT, TIMEOUT, Network, eventually, in_parallel, lose_response, refuse

import trandb
from trandb import Check

LONG = 1000


def test_a_session_names_its_partition(server):
    network = Network()
    with server.client(**PATIENT, transport=network) as db, db.session(LONG, partition="tenant/7/"):
        assert json.loads(network.requests[1].content) == {"ttl": LONG, "partition": "tenant/7/"}


def test_a_session_takes_its_keys_along(db, rival):
    with db.session(LONG) as session:
        db.put("a", "", session=session)
        db.transaction(lambda tx: tx.put("b", "", session=session))
        other = rival.session_by_id(session.id)
        assert not other.is_held and other.renew() and other.is_held and other.ttl == LONG
        assert db.count() == 2
    assert db.count() == 0 and not session.is_held and not other.renew() and not other.is_held
    for write in [
        lambda: db.put("a", "", session=session),
        lambda: db.transaction(lambda tx: tx.require(Check.session(session))),
        lambda: db.lock("a", session=session),
    ]:
        with pytest.raises(trandb.SessionEndedError):
            write()


def test_renewals_outlast_the_time_to_live(db):
    with db.session(6) as session, db.lock("own", ttl=6) as lock, db.lock("shared", session=session) as shared:
        unkept = db.session(7, keep_alive=False)
        db.put("clock", "", session=unkept)
        eventually(lambda: db.get("clock") is None)
        assert session.is_held and lock.is_held and shared.is_held and not unkept.is_held
        assert db.count() == 2


def test_a_lock_excludes_rivals(db):
    tokens = []

    def work(_):
        for _ in range(3):
            with db.lock("lock", ttl=LONG) as lock:
                seen = db.get("n")
                tokens.append(lock.fencing_token)
                db.put("n", str(int(seen.value if seen else 0) + 1))

    in_parallel(work, range(4))
    assert db.get("n").text == "12" and tokens == sorted(set(tokens))


def test_a_lock_is_the_key_of_the_protocol(server, db):
    def acquire():
        return httpx.put(f"{server.url}/keys/lock", headers={"If-None-Match": "*", "TTL": "1000"}, trust_env=False)

    with db.lock("lock", ttl=LONG):
        assert acquire().status_code == 412
    assert int(acquire().headers["Trandb-Fencing-Token"]) == trandb.fencing_token(db.get("lock").version)
    assert db.try_lock("lock") is None and db.election("lock").try_campaign("me") is None
    with pytest.raises(trandb.NotAcquiredError):
        db.lock("lock", wait=0.2)


@pytest.mark.parametrize("has_session", [False, True])
def test_a_stolen_lock_is_lost(db, rival, has_session):
    session = db.session(6) if has_session else None
    with pytest.raises(trandb.LostError), db.lock("lock", ttl=6, session=session) as lock:
        db.transaction(lambda tx: tx.require(lock))
        rival.put("lock", "thief")
        for read in ([], ["lock"]):
            with pytest.raises(trandb.UnmetConditionError):
                db.transaction(lambda tx, read=read: (tx.get_many(read), tx.require(lock), tx.put("k", "")))
        assert lock.wait_lost(TIMEOUT) and not lock.is_held
    assert db.get("lock").text == "thief"


def test_a_cut_off_holder_gives_up_before_its_successor_begins(server, rival):
    network = Network()
    with server.client(timeout=TIMEOUT, transport=network) as db:
        lock = db.lock("lock", ttl=2)
        network.intercept = refuse
        with rival.lock("lock", ttl=LONG):
            assert not lock.is_held
            with pytest.raises(trandb.LostError):
                lock.ensure_held()
            network.intercept = None
            assert not lock.release()


def test_the_holders_exception_is_not_hidden(db, rival):
    with pytest.raises(LookupError), db.lock("lock", ttl=LONG):
        rival.delete("lock")
        raise LookupError


def test_an_unknown_acquisition_is_undone(server, rival):
    async def go_down(request, forward):
        if request.method != "PUT":
            return await forward(request)
        network.intercept = refuse
        return await lose_response(request, forward)

    network = Network(go_down)
    with server.client(timeout=TIMEOUT, retries=trandb.Retries(count=0), transport=network) as db:
        session = db.session(LONG)
        with pytest.raises(trandb.UnknownOutcomeError):
            db.lock("lock", session=session)
        assert rival.get("lock")
        network.intercept = None
        eventually(lambda: rival.get("lock") is None)
        lock = db.lock("lock", session=session)
        network.intercept = refuse
        with pytest.raises(trandb.UnavailableError):
            lock.release()
        network.intercept = None
        eventually(lambda: rival.get("lock") is None)


@pytest.mark.parametrize("may_watch", [True, False])
def test_a_waiter_watches_or_else_polls(server, rival, may_watch):
    async def filter_watches(request, forward):
        return await forward(request) if may_watch or request.url.path != "/watch" else httpx.Response(403)

    network = Network(filter_watches)
    held = rival.lock("lock", ttl=LONG)
    with ThreadPoolExecutor() as threads, server.client(**PATIENT, transport=network) as db:
        waiter = threads.submit(db.lock, "lock")
        eventually(lambda: any(request.url.path == "/watch" for request in network.requests))
        time.sleep(0.2)
        assert not waiter.done() and not network.ids()
        held.release()
        assert waiter.result(TIMEOUT).fencing_token > held.fencing_token


def test_an_election_passes_on(db, rival):
    with ThreadPoolExecutor() as threads, db.election("leader").observe() as leaders:
        assert leaders.next() is None
        with db.election("leader").campaign("ada", ttl=LONG) as first:
            second = threads.submit(rival.election("leader").campaign, "bob", session=rival.session(LONG))
            assert leaders.next().version == first.version
            assert rival.election("leader").leader().text == "ada"
        assert next(filter(None, leaders)).text == "bob"
        assert second.result(TIMEOUT).release()


def test_a_candidate_outlasts_its_session(server, rival):
    network = Network()

    def sessions():
        return [request for request in network.requests if request.url.path == "/sessions"]

    held = rival.lock("leader", ttl=LONG)
    with ThreadPoolExecutor() as threads, server.client(timeout=TIMEOUT, transport=network) as db:
        candidate = threads.submit(db.election("leader").campaign, "ada", ttl=2)
        eventually(lambda: any(request.url.path == "/watch" for request in network.requests))
        network.intercept = refuse
        eventually(lambda: len(sessions()) > 1)
        network.intercept = None
        held.release()
        assert candidate.result(TIMEOUT).fencing_token > held.fencing_token


def test_closing_the_client_ends_what_it_keeps(db):
    lock, watch = db.lock("lock", ttl=LONG), db.watch()
    db.close()
    assert not lock.is_held and list(watch) == []
    with pytest.raises(trandb.ClosedError):
        db.get("k")


def test_a_suspend_ends_a_lock(clock, db):
    lock = db.lock("lock", ttl=LONG)
    clock.suspend(LONG)
    assert not lock.is_held and lock.wait_lost(0) and not lock.renew()


def test_close_tells_of_a_loss(db):
    lock = db.lock("lock", ttl=LONG)
    db.delete("lock")
    with pytest.raises(trandb.LostError):
        lock.close()
    lock.close()


def test_a_time_beside_a_session_warns(db):
    with db.session(LONG) as session, pytest.warns(UserWarning, match="leave out ttl"):
        db.lock("lock", ttl=5, session=session)


def test_the_waiters_of_a_client_take_turns(server, rival):
    def paths():
        return [request.url.path for request in network.requests]

    def work():
        db.lock("lock", ttl=LONG).release()

    held = rival.lock("lock", ttl=LONG)
    with ThreadPoolExecutor(20) as threads, server.client(**PATIENT, transport=(network := Network())) as db:
        waiters = [threads.submit(work) for _ in range(20)]
        eventually(lambda: paths().count("/keys/lock") > 20)
        watches = paths().count("/watch")
        held.release()
        for waiter in waiters:
            waiter.result(TIMEOUT)
    assert watches <= 1 and len(paths()) <= 10 * 20


def test_a_waiter_outlasts_an_outage_during_its_put(server, rival):
    async def go_down(request, forward):
        if request.method != "PUT":
            return await forward(request)
        network.intercept = refuse
        return await lose_response(request, forward)

    held, network = rival.lock("lock", ttl=LONG), Network(go_down)
    with ThreadPoolExecutor() as threads, server.client(timeout=TIMEOUT, retries=0, transport=network) as db:
        waiter = threads.submit(db.lock, "lock", ttl=LONG)
        eventually(lambda: len(network.requests) > 1)
        held.release()
        eventually(lambda: len(network.ids()) > 1)
        network.intercept = None
        assert waiter.result(TIMEOUT).version == rival.get("lock").version


def test_the_end_of_a_block_tells_that_another_client_has_closed_its_session(db, rival):
    with pytest.raises(trandb.LostError), db.session(LONG) as session:
        rival.session_by_id(session.id).close()


def test_a_release_is_repeated_while_its_session_lives(server, rival, clock):
    with server.client(timeout=TIMEOUT, retries=0, transport=(network := Network())) as db:
        lock = db.lock("lock", session=(session := db.session(10 * LONG)))
        network.intercept = refuse
        with pytest.raises(trandb.UnavailableError):
            lock.release()
        clock.suspend(LONG)
        sent = len(network.ids())
        eventually(lambda: len(network.ids()) > sent + 1)
        network.intercept = None
        eventually(lambda: rival.get("lock") is None)
        assert session.is_held


def test_an_acquisition_that_stays_unknown_ends_its_session(server, clock):
    async def go_down(request, forward):
        if request.method != "PUT":
            return await forward(request)
        network.intercept = refuse
        return await lose_response(request, forward)

    with server.client(timeout=TIMEOUT, retries=0, transport=(network := Network(go_down))) as db:
        session = db.session(10 * LONG)
        with pytest.raises(trandb.UnknownOutcomeError):
            db.lock("lock", session=session)
        clock.suspend(LONG)
        assert session.wait_lost(TIMEOUT)


def test_a_lock_takes_the_session_of_another_client(db, rival):
    with rival.session(LONG) as session:
        assert db.lock("a", session=db.session_by_id(session.id)).is_held
        assert db.election("b").campaign("", session=db.session_by_id(session.id)).is_held
    with pytest.raises(trandb.SessionEndedError):
        db.lock("a", session=db.session_by_id(session.id))


@pytest.mark.parametrize("id", ["", 32 * "1"])
def test_a_lock_refuses_the_id_of_a_session(db, id):
    for call in [db.lock, db.try_lock, db.election("a").campaign]:
        with pytest.raises(TypeError, match="session_by_id"):
            call("a", session=id)
