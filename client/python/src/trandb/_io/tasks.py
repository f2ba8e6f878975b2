"""The runtime of the client for asyncio."""

import asyncio
import math
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from .._clock import now
from .._runtime import Flag, Network, Timer, Work
from ..errors import InvalidArgumentError

# Each level of tasks that create tasks takes one turn of the loop.
_NESTING_MAX = 8


def wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)


async def wait_for_wake(waiter: asyncio.Future[None], timeout: float) -> None:
    """Returns after `wake` or the timeout. Unlike `asyncio.wait_for` it needs no task and no cancellation."""
    timer = waiter.get_loop().call_later(timeout, wake, waiter) if timeout < math.inf else None
    try:
        await waiter
    finally:
        if timer:
            timer.cancel()


async def cancel_tasks(tasks: Iterable[asyncio.Task[Any]]) -> None:
    """Cancels the tasks until they have ended: a cancellation that coincides with a timeout can get lost."""
    running = list(tasks)
    while running := [task for task in running if task.cancel()]:
        await asyncio.wait(running, timeout=0.1)


class TaskFlag:
    def __init__(self) -> None:
        self._is_set = False
        self._waiters: set[asyncio.Future[None]] = set()

    def set(self) -> None:
        self._is_set = True
        for waiter in self._waiters.copy():
            # The waiter's loop may be closed.
            with suppress(RuntimeError):
                waiter.get_loop().call_soon_threadsafe(wake, waiter)

    def is_set(self) -> bool:
        return self._is_set

    async def wait(self, timeout: float) -> bool:
        waiter = asyncio.get_running_loop().create_future()
        self._waiters.add(waiter)
        try:
            if not self._is_set:
                await wait_for_wake(waiter, timeout)
        finally:
            self._waiters.discard(waiter)
        return self._is_set


class TaskRuntime:
    def __init__(self, network: Network) -> None:
        self.network = network
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[object]] = set()
        self._cleanups: set[asyncio.Task[object]] = set()

    def is_current(self) -> bool:
        if self._loop is asyncio.get_running_loop():
            return True
        if self._loop.is_running():
            raise InvalidArgumentError("an AsyncClient serves one event loop at a time: threads can share a Client")
        return False

    def flag(self) -> Flag:
        return TaskFlag()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def let_tasks_begin(self) -> None:
        for _ in range(_NESTING_MAX):
            await asyncio.sleep(0)

    def spawn(self, work: Work, *, is_cleanup: bool = False) -> bool:
        tasks = self._cleanups if is_cleanup else self._tasks
        task = self._loop.create_task(work())
        tasks.add(task)
        task.add_done_callback(tasks.discard)
        return True

    def call_later(self, delay: float, callback: Callable[[], None]) -> Timer | None:
        return self._loop.call_later(delay, callback)

    async def wait_for_cleanups(self, deadline: float) -> None:
        if self._cleanups:
            await asyncio.wait(self._cleanups, timeout=deadline - now())

    async def close(self) -> None:
        self.network.close()
        await cancel_tasks(self._tasks | self._cleanups)
        # The loop closes the sockets in its next step.
        await asyncio.sleep(0)
