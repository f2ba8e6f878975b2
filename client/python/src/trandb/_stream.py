"""Streams whose reader can stop waiting without losing an item."""

import asyncio
import math
from abc import abstractmethod
from contextlib import suppress
from time import monotonic
from typing import Generic, TypeVar

from ._arguments import Seconds, to_limit
from ._resource import Resource, cancel_tasks
from ._sender import Sender
from .errors import ClosedError, Error

T = TypeVar("T")


class AsyncStream(Resource, Generic[T]):
    """Items for `async for`, until `close`. A stream can go on after `UnavailableError`. Any other error ends it."""

    def __init__(self, sender: Sender) -> None:
        self._sender = sender
        self._pending: asyncio.Task[T | Error] | None = None
        self._is_closed = False
        sender.state.streams.add(self)

    @abstractmethod
    async def _produce(self) -> T: ...

    @abstractmethod
    async def _release(self) -> None: ...

    def _deliver(self, item: T) -> T:
        return item

    async def _produce_or_fail(self) -> T | Error:
        # As a result, an error can wait for its reader without a warning of asyncio.
        try:
            return await self._produce()
        except Error as error:
            return error

    async def next(self, timeout: Seconds | None = None) -> T:
        """Returns the next item. Raises `TimeoutError` after `timeout`. Like a cancellation, that loses no item."""
        deadline = monotonic() + to_limit(timeout)
        while not self._is_closed:
            task = self._pending = self._pending or self._sender.spawn(self._produce_or_fail())
            if not task.done():
                await asyncio.wait([task], timeout=None if deadline == math.inf else deadline - monotonic())
            if not task.done():
                raise TimeoutError("nothing has arrived within the timeout")
            if task is self._pending and not self._is_closed:
                self._pending = None
                item = task.result()
                if not isinstance(item, Error):
                    return self._deliver(item)
                if not item.retryable:
                    await self.close()
                raise item
        raise ClosedError("the stream is closed")

    async def close(self) -> None:
        """Ends the stream, and any iteration over it."""
        if self._is_closed:
            return
        self._is_closed = True
        if self._pending:
            await cancel_tasks([self._pending])
        await self._release()

    def __aiter__(self) -> "AsyncStream[T]":
        return self

    async def __anext__(self) -> T:
        with suppress(ClosedError):
            return await self.next()
        raise StopAsyncIteration
