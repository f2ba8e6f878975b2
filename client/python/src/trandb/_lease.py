"""The holder's view of a time to live at the server, and its renewal."""

import asyncio
import math
import os
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, TypeVar

from ._arguments import Seconds, to_limit
from ._clock import now
from ._http import Effect, Request
from ._resource import Resource, log
from ._sender import Sender
from ._sharing import WeakGroup
from .errors import ClosedError, Error, LostError, WrongDatabaseError

if TYPE_CHECKING:
    from ._lock import AsyncLock

T = TypeVar("T")

_RETRY_DELAY = 0.1
# The holder gives up early, since the server's clock may run faster.
_SAFE_SHARE = 0.98
# The timeout of a wait stands still during a suspend, so a waiter looks at the clock this often.
_WAIT_MAX = 1.0
_LATE = "no renewal came in time"


class Lease:
    """The time for which a lock or a session certainly lasts. A lock under a session has the time of that parent."""

    def __init__(self, sender: Sender, ttl: int, parent: "Lease | None" = None) -> None:
        self._sender, self.ttl, self._parent = sender, ttl, parent
        self._process = os.getpid()
        self._renewed_at = -math.inf
        self._ended = sender.runtime.flag()
        self._children: WeakGroup[Lease] = WeakGroup()
        self.locks: WeakGroup[AsyncLock] = WeakGroup()
        """The locks under a session."""
        self.is_kept = False
        self._cause: str | None = None
        """Why it has ended, for the log. It is `None` after an end on purpose."""
        if parent:
            parent._children.add(self)

    @property
    def is_inherited(self) -> bool:
        """Whether it belongs to the parent of a fork."""
        return self._process != os.getpid()

    @property
    def time_left(self) -> float:
        if self._ended.is_set() or self.is_inherited:
            return 0
        return self._parent.time_left if self._parent else self._renewed_at + _SAFE_SHARE * self.ttl - now()

    @property
    def is_lost(self) -> bool:
        """Whether it is over for good. One that is not kept may have its renewals in another process."""
        return self.time_left <= 0 if self.is_kept else self._ended.is_set()

    @property
    def time_to_renewal(self) -> float:
        return self._renewed_at + self.ttl / 3 - now()

    def extend(self, sent_at: float) -> None:
        """Records the success of a request. The server counts the time to live from a moment after `sent_at`."""
        # A holder that may have seen the loss must not see the lease come back.
        if self.is_kept and self.time_left <= 0:
            self.end(_LATE)
        self._renewed_at = max(self._renewed_at, sent_at)

    def end(self, cause: str | None = "the server has ended it") -> None:
        """Ends the lease and its children. The first cause counts."""
        if (parent := self._parent) and parent._ended.is_set():
            cause = parent._cause and f"its session is lost: {parent._cause}"
        if not self._ended.is_set():
            self._cause = cause
        self._ended.set()
        for child in self._children:
            child.end()

    async def close(self) -> None:
        self.stop()

    def stop(self) -> None:
        """Ends the lease and its renewals on purpose."""
        self.end(None)

    def renewal(self, request: Request) -> Request:
        """Returns `request` with attempts so short that another node is tried before the time ends."""
        request = replace(request, effect=Effect.REPEATABLE, is_urgent=True, attempt_timeout=max(self.ttl / 4, 0.5))
        time_left = self.time_left
        return replace(request, deadline=now() + time_left) if self.is_kept and time_left > 0 else request

    def keep(self, name: str, renew: Callable[[], Awaitable[bool]]) -> None:
        """Calls `renew` in the background until the lease ends. `renew` extends the lease, or ends it."""
        self.is_kept = True
        self._sender.state.dependents.add(self)
        if self._sender.is_closed:
            self.stop()
        elif not self._sender.runtime.spawn(lambda: self._keep(name, renew)):
            log.warning("%s is not renewed, since no thread can start", name)

    async def _keep(self, name: str, renew: Callable[[], Awaitable[bool]]) -> None:
        delay, cause = self.time_to_renewal, _LATE
        try:
            while not await self.wait_lost(delay):
                try:
                    await renew()
                    delay, cause = self.time_to_renewal, _LATE
                except WrongDatabaseError as error:
                    self.end(str(error))
                except Error as error:
                    delay, cause = _RETRY_DELAY, str(error)
        finally:
            self.end(cause)
        if self._cause and not self.is_inherited:
            log.warning("%s is lost: %s", name, self._cause)

    async def wait_lost(self, timeout: float) -> bool:
        deadline = now() + timeout
        while self.time_left > 0 and now() < deadline:
            await self._ended.wait(min(self.time_left, deadline - now(), _WAIT_MAX))
        return self.time_left <= 0


class AsyncHolding(Resource):
    """A lock, a leadership or a session."""

    _USAGE: str

    def __init__(self, lease: Lease, name: str) -> None:
        self._lease, self._name = lease, name
        self._is_given_up = False
        self._entry = threading.Lock()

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
            # Work that has blocked the loop can end after a loss, before its cancellation.
            if task.done() and (self.is_held or self._is_given_up):
                return task.result()
        finally:
            lost.cancel()
            if task.cancel():
                await asyncio.wait([task])
        with suppress(asyncio.CancelledError):
            task.result()
        raise self._lost()

    async def _enter(self) -> None:
        advice = f"get a new one for each block, as in {self._USAGE}"
        if self._lease.is_inherited:
            raise RuntimeError(f"{self._name} stays with the parent of a fork: {advice}")
        if self._is_given_up:
            raise ClosedError(f"{self._name} has ended: {advice}")
        if not self._entry.acquire(blocking=False):
            raise RuntimeError(f"{self._name} is in use by another block: {advice}")
        if self._lease.is_lost:
            await self._leave(has_failed=True)
            raise LostError(f"{self._name} may have ended, so the block has not run: {advice}")

    def _leave_guards(self) -> None:
        """Takes the caller out of the guards that end with it."""
        for lock in self._lease.locks:
            lock._leave_guards()

    def _abandon(self) -> None:
        self._lease.stop()

    def _lost(self) -> LostError:
        return LostError(f"{self._name} may have ended while it was in use")

    def __repr__(self) -> str:
        return f"<{self._name}, {'held' if self.is_held else 'not held'}>"
