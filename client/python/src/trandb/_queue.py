"""Queues of jobs, for both clients."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from ._arguments import Seconds, to_seconds
from ._blocking import Client, Transaction, _blocking, _iterating, _Wrapper
from ._client import AsyncClient
from ._job_layout import DeadLetter, Job, named_prefix, parse_dead_letter
from ._json_values import to_json_value
from ._operations import Check, Write
from ._queue_worker import QueueWorker
from ._range import Range
from ._reader import PAGE_SIZE
from ._scan import Fetched, Query, Scan
from ._transaction import AsyncTransaction
from ._worker import AsyncWorker, Worker
from .errors import ConflictError, InvalidArgumentError

# A full database may refuse to overwrite a larger value.
_JOB_BYTES_MAX = 1024 * 1024
_DELAY_SECONDS_MAX = 2**32 - 1


class AsyncQueue:
    """The queue `name`, whose jobs are JSON values. Workers of all languages can share it."""

    def __init__(self, client: AsyncClient, name: str) -> None:
        if not isinstance(client, AsyncClient):
            raise TypeError("AsyncQueue needs an AsyncClient, and Queue needs a Client")
        self._client, self._prefix = client, named_prefix("queue", name)
        self._jobs, self._dead = f"{self._prefix}jobs/", f"{self._prefix}dead/"

    def push(self, job: object, *, tx: AsyncTransaction | None = None, delay: Seconds = 0) -> Awaitable[object]:
        """Adds a job that is due after `delay`. With `tx` the job commits with `tx`, and needs no `await`."""
        key, value = self._new_job(job, delay)
        if tx is None:
            return self._client.put(key, value)
        tx.put(key, value)
        return asyncio.gather()

    def work(
        self, handler: Callable[[AsyncTransaction, Any], Awaitable[object]], *, concurrency: int = 1, attempts: int = 10
    ) -> AsyncWorker:
        """Starts to call `handler(tx, job)` in the background, for up to `concurrency` jobs at once.

        The writes of `tx` commit once for each job. Other effects may happen more than once. A job that fails runs
        again after a growing pause, and becomes a dead letter after `attempts` attempts. Like any transaction's
        function, the handler must not read or write through the client, but it may call `count`.
        """
        return QueueWorker(self._client, self._prefix, handler, concurrency, attempts)

    async def count(self) -> int:
        """Counts the jobs that are delayed, due or running."""
        return await self._client.count(self._jobs, consistent=False)

    def dead_letters(self) -> Scan[DeadLetter]:
        """Iterates over the dead letters, oldest first."""

        async def fetch(rest: Range, size: int, _: Query) -> Fetched[DeadLetter]:
            page = await self._client.page(rest, limit=size)
            letters = [parse_dead_letter(row.key.removeprefix(self._dead), row.value) for row in page.entries]
            return letters, page.next, None

        return Scan(self._client._sender, fetch, self._dead, None, False, None, PAGE_SIZE)

    async def retry_dead_letter(self, id: str) -> bool:
        """Turns a dead letter into a new job. Returns `False` if the dead letter does not exist."""
        if (entry := await self._client.get(self._dead + id)) is None:
            return False
        job = Job.new(parse_dead_letter(id, entry.value).value)
        writes = [Write.delete(entry.key), Write.put(self._jobs + job.name, job.value)]
        try:
            await self._client.commit(checks=[Check.exists(entry.key)], writes=writes)
        except ConflictError:
            return False
        return True

    async def delete_dead_letter(self, id: str) -> bool:
        """Deletes a dead letter, and returns whether it existed."""
        return await self._client.delete_if_exists(self._dead + id)

    def _new_job(self, job: object, delay: Seconds) -> tuple[str, bytes]:
        payload, seconds = to_json_value(job), to_seconds(delay)
        if len(payload) > _JOB_BYTES_MAX:
            raise InvalidArgumentError(f"a job has at most {_JOB_BYTES_MAX} bytes: store its data under another key")
        if not 0 <= seconds <= _DELAY_SECONDS_MAX:
            raise InvalidArgumentError(f"a delay is from 0 to {_DELAY_SECONDS_MAX} seconds, not {seconds}")
        stored = Job.new(payload, round(seconds * 1000))
        return self._jobs + stored.name, stored.value


class Queue(_Wrapper):
    __doc__ = AsyncQueue.__doc__
    _inner: AsyncQueue

    def __init__(self, client: Client, name: str) -> None:
        super().__init__(AsyncQueue(getattr(client, "_inner", None), name))  # type: ignore[arg-type]
        self._client = client

    count = _blocking(AsyncQueue.count)
    dead_letters = _iterating(AsyncQueue.dead_letters)
    retry_dead_letter = _blocking(AsyncQueue.retry_dead_letter)
    delete_dead_letter = _blocking(AsyncQueue.delete_dead_letter)

    def push(self, job: object, *, tx: Transaction | None = None, delay: Seconds = 0) -> None:
        """Adds a job that is due after `delay`. With `tx` the job commits with `tx`."""
        (tx or self._client).put(*self._inner._new_job(job, delay))

    def work(
        self, handler: Callable[[Transaction, Any], object], *, concurrency: int = 1, attempts: int = 10
    ) -> Worker:
        return Worker(QueueWorker(self._client, self._inner._prefix, handler, concurrency, attempts))

    work.__doc__ = AsyncQueue.work.__doc__
