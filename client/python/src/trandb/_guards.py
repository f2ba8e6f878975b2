"""The locks that guard the writes of the current thread or task. A task inherits those of its creator."""

import asyncio
import functools
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar
from urllib.parse import quote

from ._clock import now
from ._http import Request
from ._runtime import Flag
from ._sender import Sender
from .errors import LostError

if TYPE_CHECKING:
    from ._lease import AsyncHolding
    from ._lock import AsyncLock

P = ParamSpec("P")
T = TypeVar("T")
H = TypeVar("H", bound="AsyncHolding")
L = TypeVar("L", bound="AsyncLock | None")


class Calls:
    """The writes or the releases of a lock that are in progress."""

    def __init__(self, sender: Sender) -> None:
        self._sender = sender
        self._callers: dict[Flag, object] = {}

    def __bool__(self) -> bool:
        return bool(self._callers)

    @property
    def has_caller(self) -> bool:
        """Whether the caller has interrupted one of them, as a signal handler or a finalizer can."""
        return _caller() in self._callers.copy().values()

    @contextmanager
    def running(self) -> Iterator[None]:
        done = self._sender.runtime.flag()
        try:
            self._callers[done] = _caller()
            yield
        finally:
            self._callers.pop(done, None)
            done.set()

    async def wait(self, deadline: float) -> None:
        """Waits for the current calls of other threads and tasks."""
        for done, caller in self._callers.copy().items():
            if caller != _caller():
                await done.wait(deadline - now())


def _caller() -> object:
    with suppress(RuntimeError):
        return asyncio.current_task() or threading.get_ident()
    return threading.get_ident()


@dataclass(slots=True)
class _Scope:
    lock: "AsyncLock | None" = None
    is_acquiring: bool = False


_SCOPES: ContextVar[tuple[_Scope, ...]] = ContextVar("trandb_guards", default=())


def _scopes() -> list[_Scope]:
    return [scope for scope in _SCOPES.get() if scope.is_acquiring or (scope.lock and scope.lock._is_guarding)]


def _without(lock: "AsyncLock") -> list[_Scope]:
    """Returns the scopes other than that of `lock`, and than those that it replaces."""
    return [scope for scope in _scopes() if not (scope.lock and (scope.lock is lock or lock._replaces(scope.lock)))]


def enter_guard(lock: "AsyncLock") -> None:
    _SCOPES.set((*_without(lock), _Scope(lock)))


def leave_guard(lock: "AsyncLock") -> None:
    if any(scope.lock is lock for scope in _SCOPES.get()):
        _SCOPES.set(tuple(_without(lock)))


def forget_guards() -> None:
    _SCOPES.set(())


def guarding(acquire: Callable[P, Coroutine[Any, Any, L]]) -> Callable[P, Coroutine[Any, Any, L]]:
    """Lets the acquired lock guard the task that awaits the call.

    `gather`, and `wait_for` before Python 3.12, make a task of the call itself. The lock then guards the caller.
    """

    @functools.wraps(acquire)
    def call(*arguments: P.args, **options: P.kwargs) -> Coroutine[Any, Any, L]:
        async def run() -> L:
            try:
                lock = await acquire(*arguments, **options)
                if lock is not None:
                    enter_guard(lock)
                    of_caller.lock = lock if _is_whole_task(coroutine) else None
                return lock
            finally:
                of_caller.is_acquiring = False

        of_caller, coroutine = _Scope(is_acquiring=True), run()
        _SCOPES.set((*_scopes(), of_caller))
        return coroutine

    return call


def leaving(release: Callable[[H], T]) -> Callable[[H], T]:
    """Ends the guard of the caller, even if another task runs the coroutine."""

    @functools.wraps(release)
    def call(holding: H) -> T:
        holding._leave_guards()
        return release(holding)

    return call


def _is_whole_task(coroutine: object) -> bool:
    with suppress(RuntimeError):
        if task := asyncio.current_task():
            # An `Opening` wraps its coroutine.
            return getattr(task.get_coro(), "_call", task.get_coro()) is coroutine
    return False


@asynccontextmanager
async def guarded(sender: Sender, request: Request) -> AsyncIterator[None]:
    """Adds the caller's locks to a write, and ends those that the server refuses. Of a key, the last lock counts.

    A write that begins during a release waits for its outcome.
    """
    mine = [lock for scope in _scopes() if (lock := scope.lock) and lock._claim.client._sender is sender]
    if not mine:
        yield
        return
    # A release may be waiting for the call that this one has interrupted.
    may_wait = not any(lock._writes.has_caller or lock._releases.has_caller for lock in mine)
    deadline = now() + sender.settings.timeout
    with ExitStack() as writing:
        while True:
            # A write and a release each register first, so at least one of them sees the other.
            for lock in mine:
                writing.enter_context(lock._writes.running())
            if not (may_wait and now() < deadline and any(lock._releases for lock in mine)):
                break
            writing.close()
            for lock in mine:
                await lock._releases.wait(deadline)
        locks = {lock.key: lock for lock in mine if lock._is_guarding}
        if locks:
            checks = ", ".join(f"{quote(key, safe='')}={lock.version}" for key, lock in locks.items())
            request.headers = {**request.headers, "Trandb-Lock": checks}
        try:
            yield
        except LostError as error:
            for row in error.problem.get("failed") or ():
                if lost := locks.get(row.get("key")):
                    lost._lease.end()
            raise
