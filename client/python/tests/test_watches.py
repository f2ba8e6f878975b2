from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from support import TIMEOUT, Network, refuse

import trandb
from trandb import Write


def test_a_watch_has_each_transaction_once(server, db, rival):
    server.inject("cut", "cut", "cut")
    with db.watch("w/") as watch:
        start = watch.cursor
        for n in range(5):
            rival.commit(writes=[Write.put("w/a", str(n)), Write.put("w/b", bytes(70_000)), Write.put("other", "")])
        rival.put("w/c", "", ttl=1)
        events = [watch.next(TIMEOUT) for _ in range(7)]
        assert [[change.value_omitted or change.value for change in event.changes] for event in events[:5]] == [
            [b"%d" % n, True] for n in range(5)
        ]
        assert events[-1].changes[0].op == "expire" and watch.cursor == events[-1].cursor
    assert not server._faults
    with db.watch("w/", after=start, initial=True) as again:
        assert again.next(TIMEOUT).changes == events[0].changes


def test_the_present_keys_begin_again_after_a_cut(server, db, rival):
    rival.commit(writes=[Write.put("k", "old"), Write.put("k2", "")])
    server.inject("cut")
    with db.watch_key("k", initial=True) as watch:
        assert watch.cursor is None
        assert [watch.next(TIMEOUT).kind for _ in range(4)] == ["reset", "reset", "present", "synced"]
        rival.put("k2", "")
        rival.put("k", "new")
        assert watch.next(TIMEOUT).changes[0].value == b"new"


def test_a_timeout_loses_nothing(db):
    with db.watch() as watch:
        with pytest.raises(TimeoutError):
            watch.next(0.05)
        db.put("k", "")
        assert watch.next(TIMEOUT).changes[0].key == "k"


def test_a_busy_reader_is_no_silence(server, rival, clock):
    network = Network()
    with server.client(timeout=TIMEOUT, transport=network) as db, db.watch() as watch:
        rival.put("k", "")
        clock.suspend(100)
        assert watch.next(TIMEOUT).changes[0].key == "k"
    assert len(network.requests) == 1


def test_another_thread_ends_the_iteration(db):
    with ThreadPoolExecutor() as threads, db.watch() as watch:
        events = threads.submit(list, watch)
    assert events.result(TIMEOUT) == []


def test_a_watch_goes_on_after_an_outage(server, rival):
    async def cut(request, forward):
        network.intercept = refuse
        request.headers["Trandb-Test"] = "cut"
        return await forward(request)

    network = Network(cut)
    with server.client(timeout=TIMEOUT, retries=trandb.Retries(count=0), transport=network) as db, db.watch() as watch:
        rival.put("k", "")
        with pytest.raises(trandb.UnavailableError):
            watch.next(TIMEOUT)
        network.intercept = None
        assert watch.next(TIMEOUT).changes[0].key == "k"


def test_missed_changes_end_the_watch():
    async def stream():
        text = b": comment\r\n\r\nevent: ready\r\ndata: {}\r\nid: A\r\n\r\nevent: heartbeat\ndata: {}\nid: B\n\n"
        text += b'event: lost\ndata: {"status":410,"code":"cursor_expired",\ndata: "outcome":"not_committed"}\n\n'
        for byte in text:
            yield bytes([byte])

    transport = httpx.MockTransport(
        lambda _: httpx.Response(200, headers={"Content-Type": "text/event-stream"}, content=stream())
    )
    with trandb.Client("mock:1", transport=transport, timeout=TIMEOUT) as db, db.watch() as watch:
        with pytest.raises(trandb.CursorExpiredError):
            watch.next()
        assert watch.cursor == "B" and list(watch) == []


def test_text_is_no_flag(db, server):
    for watch in [db.watch, db.watch_key]:
        with pytest.raises(TypeError, match="must be a bool"):
            watch("k", initial="false")
    with pytest.raises(TypeError, match="must be a bool"):
        server.reset(reload="false")


def test_a_large_value_is_not_a_missing_one(db):
    large = bytes(64 * 1024 + 1)
    db.put("present", large)
    with db.watch(initial=True) as watch:
        _, present, _ = (watch.next() for _ in range(3))
        db.put_many({"a": large, "b": large[1:], "c": ""})
        db.delete("a")
        changes = [*present.changes, *watch.next().changes, *watch.next().changes]
    assert [change.value_omitted for change in changes] == [True, True, False, False, False]
    assert [change.value for change in changes[2:]] == [large[1:], b"", None]
    for change in changes[:2]:
        with pytest.raises(trandb.ValueOmittedError, match=r"db\.get"):
            assert change.value


def test_an_observer_gets_the_large_value_of_a_leader(db, rival):
    with db.election("leader").observe() as leaders:
        assert leaders.next() is None
        with rival.election("leader").campaign(large := bytes(70_000)):
            assert leaders.next().value == large
