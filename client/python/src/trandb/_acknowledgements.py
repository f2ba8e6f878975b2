"""Acknowledgements, which let the server drop the outcomes of writes before their ten minutes end."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import replace
from typing import Any
from uuid import UUID

from ._arguments import KEY_BYTES_MAX
from ._http import Request, post_json
from .errors import Error

# Beyond this the oldest is dropped, and its outcome expires.
_PENDING_MAX = 16_384
_BATCH_MIN, _BATCH_MAX = 64, 512
_DELAY = 2.0
_FAILURES_MAX = 30


class Acknowledgements:
    """Sends acknowledgements in the background: once a batch is full, or after a delay."""

    def __init__(
        self, send: Callable[[Request], Awaitable[None]], spawn: Callable[[Coroutine[Any, Any, None]], object]
    ) -> None:
        self._send, self._spawn = send, spawn
        self._pending: deque[tuple[UUID, str]] = deque(maxlen=_PENDING_MAX)
        self._timer: asyncio.TimerHandle | None = None
        self._is_sending = False
        self._failures = 0

    def add(self, id: UUID, home: str) -> None:
        """Queues a write of which no copy can still arrive. Without its outcome the server would run such a copy."""
        self._pending.append((id, home))
        self._failures = min(self._failures, 1)
        self._schedule()

    async def flush(self) -> None:
        """Sends the acknowledgements that are pending now, unless a request fails."""
        for _ in range(0, len(self._pending), _BATCH_MAX):
            batch = [self._pending.popleft() for _ in range(min(len(self._pending), _BATCH_MAX))]
            try:
                if batch:
                    await self._send(_request(batch))
            except asyncio.CancelledError:
                self._pending.extend(batch)
                raise
            except Error as error:
                if error.retryable:
                    self._pending.extend(batch)
                    self._failures += 1
                    return
            self._failures = 0

    def stop(self) -> None:
        """Ends the sending in the background."""
        self._spawn = lambda work: work.close()
        if self._timer:
            self._timer.cancel()

    def _schedule(self) -> None:
        if self._is_sending or not self._pending or self._failures >= _FAILURES_MAX:
            return
        if len(self._pending) >= _BATCH_MIN and not self._failures:
            self._start()
        elif self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_DELAY, self._start)

    def _start(self) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer, self._is_sending = None, True
        self._spawn(self._run())

    async def _run(self) -> None:
        try:
            await self.flush()
        finally:
            self._is_sending = False
        self._schedule()


def _request(batch: list[tuple[UUID, str]]) -> Request:
    # A transaction needs an operation. This check holds, and a token that may write a key may check its extension.
    key = max(home for _, home in batch)
    key = key + "\0" if len(key.encode()) < KEY_BYTES_MAX else key
    acknowledged = [{"id": str(id), "key": home} for id, home in batch]
    body = {"checks": [{"key": key, "version": None}], "acknowledged": acknowledged}
    return replace(post_json("/transactions", body), is_urgent=True)
