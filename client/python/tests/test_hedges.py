"""Hedges in each runtime. `integration-tests/networks` has the cases of all clients."""

import asyncio
import signal
import socket
import threading
from contextlib import suppress

import httpx
import pytest
from support import PATIENT, TIMEOUT, Network, eventually, is_acknowledgement, problem
from test_networks import FRAMED
from test_processes import output, program

import trandb

pytestmark = pytest.mark.anyio
NODES = "a.invalid:1,b.invalid:1"
STORED = httpx.Response(200, headers={"ETag": '"e1-1"'})


@pytest.fixture(autouse=True)
def silence(monkeypatch):
    monkeypatch.setattr("trandb._clock._SILENCE_SECONDS", 0.05)


class Peer:
    """Takes one request. It sends `response` once `after` has a request, and waits until the client closes."""

    def __init__(self, stack, response=b"", after=None):
        self._listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.url = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.has_request, self.is_closed = threading.Event(), threading.Event()
        threading.Thread(target=self._serve, args=(response, after or self), daemon=True).start()

    def _serve(self, response, after):
        with suppress(OSError), self._listener.accept()[0] as connection:
            connection.recv(65_536)
            self.has_request.set()
            after.has_request.wait(TIMEOUT)
            connection.sendall(response)
            while connection.recv(65_536):
                pass
        self.is_closed.set()


@pytest.mark.parametrize("winner", ["first", "hedge"])
def test_the_first_answer_closes_the_other_connection(connect, stack, winner):
    loser = Peer(stack)
    peers = [Peer(stack, FRAMED, after=loser), loser]
    endpoints = [peer.url for peer in (peers if winner == "first" else reversed(peers))]
    call = connect(endpoints, timeout=10 * TIMEOUT)
    assert call("get_value", "k") == b"value"
    # Each call lets the event loop run.
    eventually(lambda: call("get_many", []) or loser.is_closed.is_set())


def test_a_watch_stays_open_after_its_hedge_has_won(stack, server, rival):
    with trandb.Client([Peer(stack).url, server.url], **PATIENT) as db, db.watch() as watch:
        messages = watch._inner._messages
        rival.put("k", "")
        assert watch.next(TIMEOUT).changes[0].key == "k" and watch._inner._messages is messages


def test_a_signal_ends_both_attempts(stack):
    def interrupt(number, frame):
        raise TimeoutError("of the handler")

    def signal_later():
        peers[1].has_request.wait(TIMEOUT)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    peers = [Peer(stack), Peer(stack)]
    stack.callback(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, interrupt))
    threading.Thread(target=signal_later).start()
    with trandb.Client([peer.url for peer in peers], timeout=10 * TIMEOUT) as db:
        with pytest.raises(TimeoutError, match="of the handler"):
            db.get("k")
        assert all(peer.is_closed.wait(TIMEOUT) for peer in peers)


def test_a_greenlet_hedges(stack, server):
    source = f"print(trandb.Client([{Peer(stack).url!r}, {server.url!r}], timeout={10 * TIMEOUT}).add('n'))"
    assert output(program(server, source, "import gevent.monkey; gevent.monkey.patch_all()")) == "1"


def test_a_silent_attempt_goes_on_if_no_thread_can_start(stack, server, monkeypatch):
    monkeypatch.setattr("trandb._io.threads.start_thread", lambda *_: None)
    with trandb.Client([Peer(stack).url, server.url], **PATIENT, attempt_timeout=1) as db:
        assert db.add("n") == 1


def slow_first_node(response, hedge_response=None):
    """Node a responds after a silence. Node b responds with `hedge_response`, or never."""

    async def respond(request, _):
        if request.url.path.endswith("/abort"):
            return httpx.Response(200, json={"outcome": "not_committed"})
        if request.url.host == "a.invalid":
            await asyncio.sleep(0.3)
            return response
        return hedge_response or await asyncio.Future()

    return Network(respond)


def hosts(network):
    return "".join(request.url.host[0] for request in network.requests if not is_acknowledgement(request))


@pytest.mark.usefixtures("no_proxy")
async def test_a_hedged_write_is_never_acknowledged():
    network = slow_first_node(STORED)
    async with trandb.AsyncClient(NODES, **PATIENT, transport=network) as db:
        await db.put("k", "")
    assert len(network.requests) == 2 and len(set(network.ids())) == 1


@pytest.mark.parametrize(("has_id", "size"), [(False, 0), (True, 65_537)], ids=["without id", "large"])
async def test_some_writes_have_no_hedge(has_id, size):
    network = slow_first_node(STORED)
    async with trandb.AsyncClient(NODES, **PATIENT, write_ids=has_id, transport=network) as db:
        await db.put("k", bytes(size))
    assert hosts(network) == "a"


async def test_a_late_refusal_is_settled_since_the_hedge_may_commit():
    network = slow_first_node(problem(507, "memory_full", retryable=False))
    async with trandb.AsyncClient(NODES, timeout=10 * TIMEOUT, transport=network) as db:
        with pytest.raises(trandb.RefusedError, match="memory_full"):
            await asyncio.wait_for(db.put("k", ""), TIMEOUT)
    assert network.requests[-1].url.path.endswith("/abort")


async def test_a_failed_hedge_waits_for_the_silent_attempt():
    network = slow_first_node(STORED, problem(503, "not_ready"))
    async with trandb.AsyncClient(NODES, **PATIENT | {"retries": 0}, transport=network) as db:
        assert await db.put("k", "") == "e1-1"
    assert hosts(network) == "ab"


async def test_a_failed_silent_attempt_waits_for_the_hedge():
    async def respond(request, _):
        if request.url.host == "a.invalid":
            await has_hedge.wait()
            has_failed.set()
            return problem(503, "not_ready")
        has_hedge.set()
        await has_failed.wait()
        await asyncio.sleep(0.01)
        return STORED

    has_hedge, has_failed = asyncio.Event(), asyncio.Event()
    async with trandb.AsyncClient(NODES, **PATIENT | {"retries": 0}, transport=Network(respond)) as db:
        assert await db.put("k", "") == "e1-1"
