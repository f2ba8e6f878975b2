"""The exception of a signal handler reaches the caller, even if it looks like one of the network."""

import signal
import socket
from contextlib import contextmanager

import pytest
from support import PATIENT, Network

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


def test_a_signal_ends_a_transaction_with_stale_reads(db):
    def work(tx):
        if not any(tx.get_many(["a", "b"])):
            db.put("a", "stale")
            signal.raise_signal(signal.SIGALRM)

    with interrupted(after=0):
        db.transaction(work)
