"""Streams whose reader can stop waiting without losing an item."""

import os
from abc import abstractmethod
from contextlib import suppress
from typing import Generic, TypeVar

from ._arguments import Seconds, to_limit
from ._clock import now
from ._resource import Resource
from ._runtime import Flag, Work
from ._sender import Sender
from ._sharing import Slots
from ._signals import is_from_signal
from .errors import ClosedError, Error, UnavailableError

T = TypeVar("T")


class _Step:
    """Work that goes on while its reader is away."""

    def __init__(self, work: Work, done: Flag) -> None:
        self._work, self.done = work, done
        self.error: Exception | None = None

    async def run(self) -> None:
        try:
            await self._work()
        except Exception as error:
            self.error = error
        finally:
            self.done.set()


class AsyncStream(Resource, Generic[T]):
    """Items for `async for`, until `close`. A stream can go on after `UnavailableError`. Any other error ends it."""

    def __init__(self, sender: Sender) -> None:
        self._sender, self._process = sender, os.getpid()
        self._readers = Slots(sender.runtime, 1)
        self._step: _Step | None = None
        self._is_closed = self._is_left = False
        sender.state.dependents.add(self)

    @abstractmethod
    async def _produce(self, deadline: float) -> T:
        """Returns the next item, or raises `TimeoutError`."""

    @abstractmethod
    async def _release(self) -> None:
        """Closes the connection, which wakes its reader."""

    async def _complete(self, work: Work, deadline: float) -> None:
        """Runs `work`, which sends requests. After a `TimeoutError` the next call waits for the same run."""
        step, runtime = self._step, self._sender.runtime
        if step is None:
            step = self._step = _Step(work, runtime.flag())
            if not runtime.spawn(step.run):
                await step.run()
        self._check_open()
        if not await step.done.wait(deadline - now()):
            raise TimeoutError
        self._step = None
        self._check_open()
        if step.error:
            raise step.error

    def _check_open(self) -> None:
        if self._is_closed:
            raise ClosedError("the stream is closed")

    async def next(self, timeout: Seconds | None = None) -> T:
        """Returns the next item. Raises `TimeoutError` after `timeout`. Like a cancellation, that loses no item."""
        if self._process != os.getpid():
            raise RuntimeError("a stream stays with the parent of a fork: open another one in the child")
        deadline, ticket = now() + to_limit(timeout), object()
        try:
            if not await self._readers.take(ticket, deadline - now()):
                raise TimeoutError
            return await self._produce(deadline)
        except TimeoutError as error:
            if is_from_signal(error):
                raise
            raise TimeoutError("nothing has arrived within the timeout") from None
        except Error as error:
            if not isinstance(error, UnavailableError):
                await self.close()
            raise
        finally:
            self._readers.leave(ticket)

    async def close(self) -> None:
        """Ends the stream, and any iteration over it."""
        if self._is_closed or self._process != os.getpid():
            return
        self._is_closed = True
        if step := self._step:
            step.done.set()
        await self._release()

    async def _enter(self) -> None:
        # A mere `close` is no mistake: it may stop a reader that has yet to begin.
        if self._is_left:
            raise ClosedError("the stream has ended: open one for each block, as in `with db.watch() as watch:`")

    async def _leave(self, has_failed: bool) -> None:
        self._is_left = True
        await self.close()

    def __aiter__(self) -> "AsyncStream[T]":
        return self

    async def __anext__(self) -> T:
        with suppress(ClosedError):
            return await self.next()
        raise StopAsyncIteration
