"""A light load of reads and writes through the Service, with its history for `trandb-check --model kv`."""

import json
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count
from typing import TextIO

from client import PlainClient
from commands import wait_until

CLIENTS = 4
PAUSE_SECONDS = 0.05
# The clients share a key for this many operations. Its last write then stays, so that a later loss shows.
OPERATIONS_PER_KEY = 12


@dataclass
class Tally:
    """The clients' experience during one procedure."""

    requests: int = 0
    failures: Counter[str] = field(default_factory=Counter)
    longest_stall: float = 0
    """The longest time from a client's request to its next success, in seconds."""


class Load:
    def __init__(self, history: TextIO) -> None:
        self._history = history
        self._lock = threading.Lock()
        self._operations, self._processes = count(), count()
        self._stopping = threading.Event()
        self._tally = Tally()
        # For each client, the number of its last successful operation.
        self._succeeded = [0] * CLIENTS

    @contextmanager
    def running(self, connect: Callable[[], PlainClient]) -> Iterator[None]:
        self._stopping.clear()
        with ThreadPoolExecutor(CLIENTS) as pool:
            clients = [pool.submit(self._run_client, index, connect()) for index in range(CLIENTS)]
            try:
                yield
            finally:
                self._stopping.set()
                for client in clients:
                    client.result()

    def take_tally(self) -> Tally:
        """Waits until each client has succeeded again, and returns the tally since the last call."""
        now = next(self._operations)
        wait_until(lambda: min(self._succeeded) > now, "a success of each client")
        with self._lock:
            tally, self._tally = self._tally, Tally()
        return tally

    def finished_keys(self) -> range:
        """Returns the keys that no client will write again."""
        return range(min(self._succeeded) // OPERATIONS_PER_KEY)

    def read(self, client: PlainClient, keys: range) -> None:
        """Adds a read of each key to the history."""
        for key in keys:
            failure = self._send(client, key, None)
            assert not failure, failure

    def _run_client(self, index: int, client: PlainClient) -> None:
        draw = random.Random(index)
        waiting_since = None
        while not self._stopping.wait(PAUSE_SECONDS):
            operation = next(self._operations)
            waiting_since = waiting_since or time.monotonic()
            failure = self._send(client, operation // OPERATIONS_PER_KEY, draw.choice([str(operation), None]))
            with self._lock:
                self._tally.requests += 1
                if failure:
                    self._tally.failures[failure] += 1
                else:
                    self._tally.longest_stall = max(self._tally.longest_stall, time.monotonic() - waiting_since)
                    self._succeeded[index], waiting_since = operation, None

    def _send(self, client: PlainClient, key: int, value: str | None) -> str | None:
        """Writes `value`, or reads without one. Returns the cause of a failure."""
        function = "put" if value else "get"
        call = {"process": next(self._processes), "f": function, "key": str(key)}
        self._record(**call, type="invoke", value=value)
        status, body = client.call(function.upper(), f"/keys/tenant%2F{key}%2Fvalue", value)
        problem = json.loads(body) if status >= 400 else {}
        if status == 200 or problem.get("code") == "key_not_found":
            self._record(**call, type="ok", value=None if problem else value or body)
            return None
        self._record(**call, type="fail" if problem.get("outcome") == "not_committed" else "info")
        return str(problem.get("code", body))

    def _record(self, **event: object) -> None:
        with self._lock:
            print(json.dumps(event), file=self._history)
