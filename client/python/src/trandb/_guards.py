"""The locks that guard the writes of the current thread or task. A task inherits those of its creator."""

import asyncio
import functools
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar
from urllib.parse import quote

from ._http import Request
from ._sender import Sender
from .errors import LostError

if TYPE_CHECKING:
    from ._lock import AsyncLock

P = ParamSpec("P")
T = TypeVar("T")
L = TypeVar("L", bound="AsyncLock | None")


@dataclass(slots=True)
class _Scope:
    lock: "AsyncLock | None" = None
    is_acquiring: bool = False


_SCOPES: ContextVar[tuple[_Scope, ...]] = ContextVar("trandb_guards", default=())


def _scopes() -> list[_Scope]:
    return [scope for scope in _SCOPES.get() if scope.is_acquiring or (scope.lock and scope.lock._is_guarding)]


def enter_guard(lock: "AsyncLock") -> None:
    _SCOPES.set((*(scope for scope in _scopes() if scope.lock is not lock), _Scope(lock)))


def leave_guard(lock: "AsyncLock") -> None:
    _SCOPES.set(tuple(scope for scope in _scopes() if scope.lock is not lock))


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


def leaving(release: Callable[["AsyncLock"], T]) -> Callable[["AsyncLock"], T]:
    """Ends the guard of the caller, even if another task runs the coroutine."""

    @functools.wraps(release)
    def call(lock: "AsyncLock") -> T:
        leave_guard(lock)
        return release(lock)

    return call


def _is_whole_task(coroutine: object) -> bool:
    with suppress(RuntimeError):
        if task := asyncio.current_task():
            # An `Opening` wraps its coroutine.
            return getattr(task.get_coro(), "_call", task.get_coro()) is coroutine
    return False


@contextmanager
def guarded(sender: Sender, request: Request) -> Iterator[None]:
    """Adds the caller's locks to a write, and ends those that the server refuses. Of a key, the last lock counts."""
    locks = {lock.key: lock for scope in _scopes() if (lock := scope.lock) and lock._claim.client._sender is sender}
    if locks:
        checks = ", ".join(f"{quote(key, safe='')}={lock.version}" for key, lock in locks.items())
        request.headers = {**request.headers, "Trandb-Lock": checks}
    try:
        yield
    except LostError as error:
        for row in error.problem.get("failed") or ():
            if lock := locks.get(row.get("key")):
                lock._lease.end()
        raise
