"""The exception of a signal handler reaches the caller, even if it looks like one of the network."""

import queue
import signal
import socket
import sys
from contextlib import contextmanager

import pytest
from support import PATIENT, TIMEOUT, Network

import trandb

# Only a failing test waits this long.
WAIT = 5


@contextmanager
def interrupted(after=0.2):
    error = TimeoutError("timed out")

    def handle(*_):
        raise error

    previous = signal.signal(signal.SIGALRM, handle)
    try:
        with pytest.raises(TimeoutError) as raised:
            signal.setitimer(signal.ITIMER_REAL, after)
            yield
        assert raised.value is error
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous)


@pytest.mark.parametrize("transport", [lambda: None, Network])
def test_a_signal_ends_a_wait(server, rival, transport):
    with server.client(**PATIENT, transport=transport()) as db, rival.lock("lock"):
        with interrupted():
            db.lock("lock", wait=WAIT)
        with db.election("lock").observe() as leaders:
            leaders.next()
            with interrupted():
                leaders.next(WAIT)
        with db.watch("k") as watch:
            with interrupted():
                watch.next(4 * WAIT)
            db.put("k", "")
            assert watch.next().changes[0].key == "k"


def test_a_signal_ends_a_request():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        db = trandb.Client(f"127.0.0.1:{silent.getsockname()[1]}", timeout=WAIT)
        with db, interrupted():
            db.get("k")


def test_a_signal_ends_the_search_for_an_address(server, monkeypatch):
    def connect(self, address):
        monkeypatch.undo()
        signal.raise_signal(signal.SIGALRM)

    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda *arguments, **options: 2 * resolve(*arguments, **options))
    monkeypatch.setattr(socket.socket, "connect", connect)
    with trandb.Client(server.url) as db, interrupted(after=0):
        db.get("k")


def test_a_signal_ends_a_transaction_with_stale_reads(db, rival):
    def work(tx):
        if not any(tx.get_many(["a", "b"])):
            rival.put("a", "stale")
            signal.raise_signal(signal.SIGALRM)

    with interrupted(after=0):
        db.transaction(work)


@pytest.mark.parametrize("kind", [KeyboardInterrupt, SystemExit, TimeoutError, ValueError])
@pytest.mark.parametrize("place", ["on_message_begin", "on_header", "on_body", "on_message_complete", "version"])
def test_a_signal_ends_the_parsing_of_a_response(db, kind, place):
    def handle(*_):
        raise kind

    def profile(frame, event, _):
        if event == "call" and frame.f_code.co_name == place:
            signal.raise_signal(signal.SIGALRM)

    db.put("k", "value")
    previous = signal.signal(signal.SIGALRM, handle)
    try:
        with pytest.raises(kind):
            sys.setprofile(profile)
            db.get("k")
    finally:
        sys.setprofile(None)
        signal.signal(signal.SIGALRM, previous)


def test_background_threads_take_no_signal(db):
    def record():
        masks.put(signal.pthread_sigmask(signal.SIG_BLOCK, []))

    async def work():
        record()

    masks, runtime = queue.Queue(), db._inner._sender.runtime
    runtime.spawn(work)
    runtime.call_later(0, record)
    for _ in range(2):
        assert masks.get(timeout=TIMEOUT) & {signal.SIGTERM, signal.SIGSEGV} == {signal.SIGTERM}
