"""Periodic jobs.

A run commits the start of its period to two keys. It requires that `last` is unchanged, so only one of several
concurrent runs commits. `recent` tells whether a period is done. It expires, which limits the delay that a clock in the
future causes. The lock only avoids double work.
"""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, overload

from ._arguments import Seconds
from ._blocking import Client, Transaction
from ._client import AsyncClient
from ._job_layout import named_prefix, to_period, wall_ms
from ._lock import AsyncLock
from ._operations import Check
from ._resource import log
from ._transaction import AsyncTransaction, TransactionWrites
from ._worker import LEASE_SECONDS, OUTAGE_PAUSE, AsyncWorker, Worker, pause_after
from .errors import Error, WrongDatabaseError

# The timer of a sleeper misses a suspend, and a step of the wall clock.
_SLEEP_SECONDS_MAX = 600.0


@overload
def every(client: Client, name: str, period: Seconds, function: Callable[[Transaction], object]) -> Worker: ...


@overload
def every(
    client: AsyncClient, name: str, period: Seconds, function: Callable[[AsyncTransaction], Awaitable[object]]
) -> AsyncWorker: ...


def every(
    client: Client | AsyncClient, name: str, period: Seconds, function: Callable[[Any], object]
) -> Worker | AsyncWorker:
    """Starts to call `function(tx)` in the background: at once, and then once in each period, in one of all processes.

    Periods are whole seconds, and count from 1970. The writes of `tx` commit once for a period. A run that fails is
    repeated after a growing pause. Missed periods are not made up.
    """
    worker = _PeriodicWorker(client, named_prefix("every", name), to_period(period), function)
    return Worker(worker) if isinstance(client, Client) else worker


class _PeriodicWorker(AsyncWorker):
    def __init__(
        self, client: Client | AsyncClient, prefix: str, period: int, function: Callable[[Any], object]
    ) -> None:
        super().__init__(client, function)
        self._prefix, self._period, self._function = prefix, period, function
        self._lock: AsyncLock | None = None
        self._start_loop(self._run_periods)
        self._spawn(self._release_after_stop)

    async def _run_periods(self) -> None:
        pause, failures = 0.0, 0
        while not await self._stopping.wait(pause):
            end = self._period_start() + self._period
            try:
                pause, failures = await self._try_period(), 0
            except WrongDatabaseError:
                raise
            except Exception as error:
                log.warning("the periodic job %r has failed", self._prefix, exc_info=error)
                failures += 1
                pause = pause_after(failures)
            pause = min(pause, end - wall_ms() / 1000)

    def _period_start(self) -> int:
        return wall_ms() // 1000 // self._period * self._period

    async def _try_period(self) -> float:
        """Returns the seconds until the next try within the same period."""
        self._lock = lock = await self._client.try_lock(f"{self._prefix}lock", ttl=LEASE_SECONDS, guard=False)
        if lock is None:
            return OUTAGE_PAUSE
        try:
            await self._run_if_due()
        finally:
            self._lock = None
            await lock.release()
        return _SLEEP_SECONDS_MAX

    async def _run_if_due(self) -> None:
        last, recent = f"{self._prefix}last", f"{self._prefix}recent"
        previous, done = await self._client.get_many([last, recent])
        start = self._period_start()
        if self._stopped.is_set() or (done and done.value.isdigit() and int(done.value) >= start):
            return

        def attempt(tx: TransactionWrites) -> object:
            tx.require(Check.version(last, previous.version if previous else None))
            tx.put(last, str(start))
            tx.put(recent, str(start), ttl=2 * self._period)
            return self._function(tx)

        if (error := await self._transact(attempt)) is not None:
            raise RuntimeError("the run has not committed, or its outcome is unknown") from error

    async def _release_after_stop(self) -> None:
        """A thread that outlasts the stop must not hold up the other processes."""
        await self._stopped.wait(math.inf)
        if lock := self._lock:
            with suppress(Error):
                await lock.release()
