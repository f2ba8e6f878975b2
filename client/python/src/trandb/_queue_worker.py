"""The worker of a queue.

The key of a job begins with its due time, so a listing has the oldest job first. A worker leases a job by overwriting
its value with one more attempt and a time until which other workers pass over it, and renews that lease while the job
runs. The job's transaction requires the key and deletes it, so only one run commits, whatever became of the leases. A
failed job moves to a later key or to the dead letters. If its worker dies, the lease ends by itself.
"""

import math
import traceback
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from ._blocking import Client
from ._client import AsyncClient
from ._clock import now
from ._job_layout import Job, format_dead_letter, parse_due, wall_ms
from ._json_values import from_json_value
from ._key_waiter import KeyWaiter
from ._operations import Check, Write
from ._range import Range
from ._resource import log
from ._results import Entry
from ._settings import JITTER
from ._sharing import Slots
from ._transaction import TransactionWrites
from ._worker import LEASE_SECONDS, OUTAGE_PAUSE, AsyncWorker, pause_after
from .errors import ConflictError, Error, InvalidArgumentError, WrongDatabaseError

_RENEWAL_SECONDS = 3.0
_PAGE_SIZE = 64
# A scan returns to the oldest job this long after its first lease.
_SCAN_SECONDS = 0.2
# A worker that has been busy for this long closes its watch.
_BUSY_SECONDS = 1.0
_NO_RESULT = "the last attempt has no result: its worker has stopped, or could not store the error"


class QueueWorker(AsyncWorker):
    def __init__(
        self, client: Client | AsyncClient, prefix: str, handler: Callable[..., object], concurrency: int, attempts: int
    ) -> None:
        if concurrency < 1 or not 1 <= attempts <= 100:
            raise InvalidArgumentError("concurrency is at least 1, and attempts is from 1 to 100")
        super().__init__(client, handler)
        self._jobs, self._dead = f"{prefix}jobs/", f"{prefix}dead/"
        self._handler, self._attempts = handler, attempts
        self._leases, self._turns = self._lease_jobs(), Slots(self._runtime, 1)
        self._running: dict[str, Job] = {}
        """By key."""
        self._is_watching, self._idle_until = False, math.inf
        self._spawn(self._renew_leases)
        for _ in range(concurrency):
            self._start_loop(self._run_jobs)

    async def _run_jobs(self) -> None:
        while True:
            try:
                await self._turns.take(ticket := object(), math.inf)
                job = await anext(self._leases, None)
            finally:
                self._turns.leave(ticket)
            if job is None:
                return
            await self._run(job)

    async def _lease_jobs(self) -> AsyncIterator[Job]:
        """Leases one job for each request of its reader, until the stop."""
        while not self._stopping.is_set():
            self._woken = self._runtime.flag()
            next_due, scan_end, to_skip = math.inf, math.inf, 0
            delayed = f"{self._jobs}{wall_ms() + 1:013}"
            entries = self._client.entries(Range(self._jobs, end=delayed), page_size=_PAGE_SIZE, consistent=False)
            try:
                async for entry in entries:
                    if self._stopping.is_set() or now() > scan_end:
                        next_due = 0
                        break
                    if (job := Job.parse(entry.key.removeprefix(self._jobs), entry.value)) is None:
                        await self._bury(entry)
                    elif entry.key in self._running:
                        continue
                    elif job.leased_until > wall_ms():
                        next_due = min(next_due, job.leased_until)
                    elif to_skip:
                        to_skip -= 1
                    else:
                        scan_end = min(scan_end, now() + _SCAN_SECONDS)
                        if leased := await self._lease(job, entry):
                            yield leased
                        else:
                            # A rival is going through the same jobs, so this worker jumps ahead.
                            next_due, to_skip = 0, JITTER.randrange(_PAGE_SIZE // 2)
                if next_due > wall_ms():
                    next_due = min(next_due, await self._first_due(delayed))
                await self._wait_for_change((next_due - wall_ms()) / 1000)
            except WrongDatabaseError:
                raise
            except Error as error:
                log.warning("the worker of %r will try again: %s", self._jobs, error)
                await self._stopping.wait(OUTAGE_PAUSE)

    async def _first_due(self, start: str) -> float:
        """Returns the due time of the first job from the key `start` on. It reads no job's value."""
        async for row in self._client.keys(Range(self._jobs, start=start), page_size=1, consistent=False):
            if (due := parse_due(row.key.removeprefix(self._jobs))) is not None:
                return due
            if entry := await self._client.get(row.key):
                await self._bury(entry)
        return math.inf

    async def _lease(self, job: Job, entry: Entry) -> Job | None:
        leased = _renewed(replace(job, attempts=min(job.attempts + 1, 999)))
        with suppress(ConflictError):
            await self._client.put(entry.key, leased.value, if_version=entry.version)
            return leased
        return None

    async def _bury(self, entry: Entry) -> None:
        """Makes a dead letter of a value that is no job. A failure must not hold up the jobs behind it."""
        key = self._dead + entry.key.removeprefix(self._jobs)
        try:
            letter = Write.put(key, format_dead_letter("the key or the value is no job", entry.value))
            await self._client.commit(
                checks=[Check.version(entry.key, entry.version)], writes=[Write.delete(entry.key), letter]
            )
        except Error as error:
            log.warning("%r is no job, and this worker could not move it: %s", entry.key, error)

    async def _run(self, job: Job) -> None:
        key = self._jobs + job.name

        def attempt(tx: TransactionWrites) -> Any:
            tx.require(Check.exists(key))
            tx.delete(key)
            return self._handler(tx, from_json_value(job.payload))

        if job.attempts > self._attempts:
            return await self._fail(job, _NO_RESULT)
        self._running[key] = job
        error = await self._transact(attempt)
        self._running.pop(key, None)
        if error is None:
            return
        log.warning("attempt %d of %r has failed", job.attempts, key, exc_info=error)
        if isinstance(error, Error) and error.status == 507:
            # A full database costs no attempt. The jobs behind this one may free memory while it waits.
            waiting = replace(job, attempts=job.attempts - 1, leased_until=wall_ms() + 1000 * LEASE_SECONDS)
            await self._write_if_leased(job, Write.put(key, waiting.value))
        else:
            await self._fail(job, "".join(traceback.format_exception_only(error)).strip())

    async def _fail(self, job: Job, error: str) -> None:
        """A job that cannot be moved, as in a full database, is taken again after its lease."""
        if job.attempts >= self._attempts:
            moved = Write.put(self._dead + job.name, format_dead_letter(error, job.payload))
        else:
            later = replace(job, due=wall_ms() + 1000 * pause_after(job.attempts), leased_until=0)
            moved = Write.put(self._jobs + later.name, later.value)
        await self._write_if_leased(job, Write.delete(self._jobs + job.name), moved)

    async def _renew_leases(self) -> None:
        while not await self._stopped.wait(_RENEWAL_SECONDS):
            renewals = [
                self._spawn(partial(self._write_if_leased, job, Write.put(key, _renewed(job).value)))
                for key, job in self._running.copy().items()
            ]
            for end in renewals:
                await end.wait(math.inf)

    async def _write_if_leased(self, job: Job, *writes: Write) -> None:
        """Writes unless the job has ended, or another attempt has begun."""
        key = self._jobs + job.name
        try:
            # The first try can conflict with a renewal that was under way.
            for _ in range(2):
                entry = await self._client.get(key)
                if not (entry and (stored := Job.parse(job.name, entry.value)) and stored.attempts == job.attempts):
                    return
                with suppress(ConflictError):
                    await self._client.commit(checks=[Check.version(key, entry.version)], writes=writes)
                    return
        except Error as error:
            log.warning("the worker could not update %r: %s", key, error)

    async def _wait_for_change(self, timeout: float) -> None:
        if timeout <= 0 or self._stopping.is_set():
            return
        self._idle_until = math.inf
        if not self._is_watching:
            self._is_watching = True
            self._spawn(self._watch)
        await self._woken.wait(timeout)
        self._idle_until = now()

    async def _watch(self) -> None:
        waiter = KeyWaiter(self._client._sender, self._jobs, "prefix")
        try:
            while not self._stopping.is_set() and now() < self._idle_until + _BUSY_SECONDS:
                await waiter.next_change(math.inf)
                self._woken.set()
        finally:
            self._is_watching = False
            self._woken.set()
            await waiter.close()


def _renewed(job: Job) -> Job:
    """The lease includes the pause, which then also follows the death of a worker.

    The jitter separates a job that has killed its worker from the other jobs of that worker.
    """
    seconds = (LEASE_SECONDS + pause_after(job.attempts)) * JITTER.uniform(1, 1.5)
    return replace(job, leased_until=wall_ms() + int(1000 * seconds))
