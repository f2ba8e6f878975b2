"""The thread whose event loop runs the calls of all blocking clients of a process.

A caller only waits for a result. So a `KeyboardInterrupt` never tears the client's state, and renewals go on while the
caller's thread is busy.
"""

import asyncio
import atexit
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, TypeVar
from weakref import WeakSet

from ._resource import Resource
from ._sender import Sender
from .errors import ClosedError

T = TypeVar("T")

_EXIT_SECONDS = 3.0


class _Portal:
    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self.tasks: set[asyncio.Task[Any]] = set()
        self.senders: WeakSet[Sender] = WeakSet()
        self.thread = threading.Thread(target=self.loop.run_forever, name="trandb", daemon=True)
        self.thread.start()

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = self.loop.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        return task


_lock = threading.Lock()
_portal: _Portal | None = None
# The loop of a parent process shares its sockets, so it must be neither run nor finalized.
_inherited: list[_Portal | None] = []


def _current() -> _Portal:
    global _portal
    with _lock:
        _portal = _portal or _Portal()
        return _portal


def run(sender: Sender, call: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Runs a call in the loop, and waits for its result. An interrupt cancels the call."""
    portal = _current()
    if threading.current_thread() is portal.thread:
        raise RuntimeError("a blocking client cannot be called from within its own transport or log handler")
    result: Future[T] = Future()
    started: list[asyncio.Task[T]] = []

    async def work() -> T:
        portal.senders.add(sender)
        return await call()

    def start() -> None:
        started.append(portal.spawn(work()))
        started[0].add_done_callback(finish)

    def finish(task: asyncio.Task[T]) -> None:
        if error := ClosedError("the call was cancelled") if task.cancelled() else task.exception():
            result.set_exception(error)
        else:
            result.set_result(task.result())

    def abandon() -> None:
        for task in started:
            task.cancel()
            task.add_done_callback(release)

    def release(task: asyncio.Task[T]) -> None:
        # A lock that was acquired just before the interrupt has no owner.
        if not task.cancelled() and not task.exception() and isinstance(value := task.result(), Resource):
            portal.spawn(value._leave(has_failed=True))

    try:
        portal.loop.call_soon_threadsafe(start)
        return result.result()
    except BaseException:
        portal.loop.call_soon_threadsafe(abandon)
        raise


def close_later(resource: Resource, process: int) -> None:
    """Closes a resource of `process` without waiting, as a finalizer must."""
    if (portal := _portal) and process == os.getpid():
        portal.loop.call_soon_threadsafe(lambda: portal.spawn(resource.close()))


def _forget() -> None:
    global _lock, _portal
    _inherited.append(_portal)
    _lock, _portal = threading.Lock(), None


@atexit.register
def _close_all() -> None:
    """Lets a script that has not closed its client acknowledge its outcomes."""

    async def close(portal: _Portal) -> None:
        await asyncio.gather(*(sender.close() for sender in list(portal.senders)), return_exceptions=True)

    if _portal:
        with suppress(Exception):
            asyncio.run_coroutine_threadsafe(close(_portal), _portal.loop).result(_EXIT_SECONDS)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget)
