"""Background work that calls the user's functions, and its orderly stop."""

import asyncio
import inspect
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from ._arguments import Seconds, to_limit, to_seconds
from ._blocking import Client, _blocking, _Closing
from ._client import AsyncClient
from ._clock import now
from ._guards import forget_guards
from ._io.threads import run
from ._resource import STOP_SECONDS, Resource, log
from ._running import note_worker
from ._runtime import Flag, Work
from .errors import ClosedError, WrongDatabaseError

LEASE_SECONDS = 10
"""The time for which a lease or a lock outlives its last renewal."""
OUTAGE_PAUSE = 1.0


def pause_after(attempt: int) -> int:
    """Returns the seconds between a failed attempt and the next one."""
    return min(1 << (attempt - 1), 3600)


class AsyncWorker(Resource):
    """Runs jobs in the background, until it is stopped, its client is closed, or no endpoint has its database."""

    def __init__(self, client: Client | AsyncClient, function: Callable[..., object]) -> None:
        if not callable(function):
            raise TypeError(f"a worker needs a function, not {type(function).__name__}")
        if isinstance(client, Client) and inspect.iscoroutinefunction(function):
            raise TypeError("an async function needs an AsyncClient")
        self._given_client = client
        self._client = client._inner if isinstance(client, Client) else client
        self._client._sender.check_open()
        self._runtime, self._process = self._client._sender.runtime, os.getpid()
        self._stopping, self._stopped = self._runtime.flag(), self._runtime.flag()
        self._woken = self._runtime.flag()
        """Ends the wait for a job."""
        self._loop_ends: list[Flag] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._error: WrongDatabaseError | None = None
        self._client._workers.add(self)

    async def stop(self, timeout: Seconds = STOP_SECONDS) -> bool:
        """Takes no new job, and waits for the running jobs. Returns whether they have all ended within `timeout`.

        A job that is still running then counts as failed. asyncio cancels it, while a thread runs on.
        """
        deadline = now() + to_seconds(timeout)
        # The child of a fork has none of the threads.
        if self._process != os.getpid():
            return True
        if self._stopped.is_set():
            deadline = now()
        self._begin_stop()
        try:
            return all([await end.wait(deadline - now()) for end in self._loop_ends])
        finally:
            self._stopped.set()
            for task in self._tasks:
                task.cancel()

    async def wait(self, timeout: Seconds | None = None) -> bool:
        """Waits until the worker has stopped. Returns `False` after `timeout`. May raise `WrongDatabaseError`."""
        has_stopped = await self._stopped.wait(to_limit(timeout))
        if has_stopped and self._error:
            raise self._error
        return has_stopped

    async def close(self) -> None:
        """Like `stop`, with its default timeout."""
        await self.stop()

    def _begin_stop(self) -> None:
        if self._process == os.getpid():
            self._stopping.set()
            self._woken.set()

    def _start_loop(self, loop: Work) -> None:
        """Starts work that `stop` waits for."""
        self._loop_ends.append(self._spawn(loop))

    def _spawn(self, work: Work) -> Flag:
        """Returns a flag that is set at the end of `work`."""
        end = self._runtime.flag()

        async def main() -> None:
            # The worker outlives the lock or the transaction in which it was started.
            forget_guards()
            note_worker()
            try:
                with suppress(ClosedError):
                    await work()
            except WrongDatabaseError as error:
                log.warning("a worker has stopped: %s", error)
                self._error = error
                # The stop would otherwise wait for this loop.
                end.set()
                await self.stop()
            finally:
                end.set()

        if isinstance(self._given_client, Client):
            # A thread of the runtime blocks signals, and the subprocesses of a job would inherit that.
            threading.Thread(target=lambda: run(main()), name="trandb-worker", daemon=True).start()
        else:
            self._tasks.add(task := asyncio.create_task(main()))
            task.add_done_callback(self._tasks.discard)
        return end

    async def _transact(self, function: Callable[[Any], object]) -> BaseException | None:
        """Runs a transaction of the user's kind of client. Returns its error."""
        if isinstance(self._given_client, Client):
            try:
                self._given_client.transaction(function)
            except BaseException as error:
                return error
            return None

        async def call(tx: object) -> object:
            return await result if inspect.isawaitable(result := function(tx)) else result

        # In a task of its own, a job's `CancelledError` differs from a cancellation of the worker.
        task = asyncio.create_task(self._client.transaction(call))
        try:
            await asyncio.wait([task])
        finally:
            task.cancel()
        return asyncio.CancelledError() if task.cancelled() else task.exception()


class Worker(_Closing):
    __doc__ = AsyncWorker.__doc__

    stop = _blocking(AsyncWorker.stop)
    wait = _blocking(AsyncWorker.wait)
    close = _blocking(AsyncWorker.close)
