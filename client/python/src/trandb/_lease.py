"""The holder's view of a time to live at the server, and its renewal."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from time import monotonic
from typing import TypeVar
from weakref import WeakSet

import anyio

from ._arguments import Seconds, to_limit
from ._http import Effect, Request
from ._resource import Resource, log, wait_for_event
from ._sender import Sender
from .errors import Error, LostError

T = TypeVar("T")

_RETRY_DELAY = 0.1
# The holder gives up early, since the server's clock may run faster.
_SAFE_SHARE = 0.98


class Lease:
    """The time for which a lock or a session certainly lasts. A lock under a session has the time of that parent."""

    def __init__(self, ttl: int, parent: "Lease | None" = None) -> None:
        self.ttl, self._parent = ttl, parent
        self._renewed_at = -math.inf
        self._ended = asyncio.Event()
        self._children: WeakSet[Lease] = WeakSet()
        self._keeper: asyncio.Task[None] | None = None
        if parent:
            parent._children.add(self)

    @property
    def time_left(self) -> float:
        if self._ended.is_set():
            return 0
        return self._parent.time_left if self._parent else self._renewed_at + _SAFE_SHARE * self.ttl - monotonic()

    @property
    def time_to_renewal(self) -> float:
        return self._renewed_at + self.ttl / 3 - monotonic()

    def extend(self, sent_at: float) -> None:
        """Records the success of a request. The server counts the time to live from a moment after `sent_at`."""
        self._renewed_at = max(self._renewed_at, sent_at)

    def end(self) -> None:
        self._ended.set()
        for child in self._children:
            child.end()

    def stop(self) -> None:
        """Ends the lease, and a renewal that is under way."""
        self.end()
        if self._keeper:
            self._keeper.cancel()

    def renewal(self, request: Request) -> Request:
        """Returns `request` with attempts so short that another node is tried before the time ends."""
        return replace(request, effect=Effect.REPEATABLE, is_urgent=True, attempt_timeout=max(self.ttl / 4, 0.5))

    def keep(self, sender: Sender, name: str, renew: Callable[[], Awaitable[bool]]) -> None:
        """Calls `renew` in the background until the lease ends. `renew` extends the lease, or ends it."""
        self._keeper = sender.spawn(self._keep(name, renew))
        self._keeper.add_done_callback(lambda _: self.end())

    async def _keep(self, name: str, renew: Callable[[], Awaitable[bool]]) -> None:
        delay, cause = self.time_to_renewal, "no renewal came in time"
        while not await self.wait_lost(delay):
            delay = _RETRY_DELAY
            try:
                with anyio.move_on_after(self.time_left):
                    if not await renew():
                        cause = "the server has ended it"
                    delay = self.time_to_renewal
            except Error as error:
                cause = str(error)
        log.warning("%s is lost: %s", name, cause)

    async def wait_lost(self, timeout: float) -> bool:
        deadline = monotonic() + timeout
        while self.time_left > 0 and monotonic() < deadline:
            await wait_for_event(self._ended, min(self.time_left, deadline - monotonic()))
        return self.time_left <= 0


class AsyncHolding(Resource):
    """A lock, a leadership or a session."""

    def __init__(self, lease: Lease, name: str) -> None:
        self._lease, self._name = lease, name

    @property
    def is_held(self) -> bool:
        """Whether it certainly lasts at this moment. It is false as soon as it may have ended."""
        return self._lease.time_left > 0

    def ensure_held(self) -> None:
        """Raises `LostError` unless it is held."""
        if not self.is_held:
            raise self._lost()

    async def wait_lost(self, timeout: Seconds | None = None) -> bool:
        """Waits until it may have ended, and returns `True`. Returns `False` after `timeout`."""
        return await self._lease.wait_lost(to_limit(timeout))

    async def hold(self, work: Awaitable[T]) -> T:
        """Returns the result of `work`. As soon as it may have ended, cancels `work` and raises `LostError`."""
        task = asyncio.ensure_future(work)
        lost = asyncio.ensure_future(self.wait_lost())
        try:
            if self.is_held:
                await asyncio.wait([task, lost], return_when=asyncio.FIRST_COMPLETED)
            if task.done():
                return task.result()
        finally:
            lost.cancel()
            if task.cancel():
                await asyncio.wait([task])
        with suppress(asyncio.CancelledError):
            task.result()
        raise self._lost()

    def _lost(self) -> LostError:
        return LostError(f"{self._name} may have ended while it was in use")

    def __repr__(self) -> str:
        return f"<{self._name}, {'held' if self.is_held else 'not held'}>"
