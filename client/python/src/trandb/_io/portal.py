"""A thread with an event loop. It exists only for blocking clients that were given a transport of httpx."""

import asyncio
import os
import sys
import threading
import weakref
from collections.abc import Coroutine
from typing import Any, TypeVar

from .._clock import Deadline
from .._endpoints import Endpoint
from .._http import Body, Request, Response
from .._runtime import Network
from ..errors import ClosedError
from .threads import start_thread

T = TypeVar("T")


class _Portal:
    def __init__(self) -> None:
        self._process = os.getpid()
        self._mutex = threading.Lock()
        self._thread: threading.Thread | None = None

    def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Runs `work` in the loop, and waits for its result. An interrupt cancels it."""
        try:
            self._start()
        except BaseException:
            work.close()
            raise
        result = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return result.result()
        finally:
            result.cancel()

    def close_later(self, body: Body) -> None:
        """Closes a body without waiting, as a finalizer must."""
        if self._process == os.getpid():
            self._loop.call_soon_threadsafe(lambda: self._loop.create_task(body.close()))

    def _start(self) -> None:
        if sys.is_finalizing():
            raise ClosedError("a transport of httpx cannot run at the end of the interpreter")
        if threading.current_thread() is self._thread:
            raise RuntimeError("a blocking client with a transport cannot be called from within a transport")
        with self._mutex:
            if self._thread is None:
                self._loop = asyncio.new_event_loop()
                self._thread = start_thread(self._loop.run_forever, "trandb-transport")
                if self._thread is None:
                    self._loop.close()
                    raise RuntimeError("a transport of httpx needs a thread, and no thread can start")


# Clients may share a transport, so a process has one loop. The loop of a parent must be neither run nor finalized.
_portals: dict[int, _Portal] = {}


class PortalNetwork(Network):
    """The blocking form of a network for asyncio."""

    def __init__(self, network: Network) -> None:
        self._network, self._portal = network, _portals.setdefault(os.getpid(), _Portal())

    async def exchange(
        self, endpoint: Endpoint, request: Request, deadline: Deadline, database: str | None
    ) -> Response:
        response = self._portal.call(self._network.exchange(endpoint, request, deadline, database))
        if response.stream:
            response.stream = _Body(self._portal, response.stream)
        return response


class _Body:
    def __init__(self, portal: _Portal, body: Body) -> None:
        self._portal, self._body = portal, body
        self._close = weakref.finalize(self, portal.close_later, body)
        self._close.atexit = False

    async def read(self, deadline: float) -> bytes:
        return self._portal.call(self._body.read(deadline))

    async def close(self) -> None:
        if self._close.detach():
            self._portal.close_later(self._body)
