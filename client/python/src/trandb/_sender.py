"""One call: attempts at the endpoints in turn, until a response or a final failure."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass, field, replace
from time import monotonic
from typing import Any, TypeVar
from uuid import UUID, uuid4
from weakref import WeakSet

import anyio

from ._acknowledgements import Acknowledgements
from ._connections import Connections
from ._http import Effect, Failure, Request, Response, interpret
from ._resource import Resource, cancel_tasks
from ._results import Outcome, parse_outcome
from ._settings import Settings
from .errors import ClosedError, Error, InvalidArgumentError, UnavailableError, UnknownOutcomeError

T = TypeVar("T")

# The time to settle an unknown outcome after the timeout of its call, and the time for each step of `close`.
_SETTLE_SECONDS = 5.0


@dataclass(slots=True)
class _Attempts:
    """The record of a call's attempts."""

    count: int = 0
    open: Failure | None = None
    """The latest failure whose copy may have taken effect, or may yet."""

    def __str__(self) -> str:
        return f" (after {self.count} attempts)" if self.count > 1 else ""


@dataclass(slots=True)
class _LoopState:
    """The parts of a client that belong to one event loop of one process."""

    loop: asyncio.AbstractEventLoop
    process: int
    connections: Connections
    acknowledgements: Acknowledgements
    tasks: set[asyncio.Task[Any]] = field(default_factory=set)
    cleanups: set[asyncio.Task[Any]] = field(default_factory=set)
    streams: WeakSet[Resource] = field(default_factory=WeakSet)


class Sender:
    """The state that all objects of one client share."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.is_closed = False
        self._current = 0
        self._state: _LoopState | None = None
        self._inherited: list[_LoopState] = []

    @property
    def state(self) -> _LoopState:
        loop, old = asyncio.get_running_loop(), self._state
        if old and old.loop is loop:
            return old
        if old and old.process != os.getpid():
            # The finalizers of these objects would disturb the connections of the parent process.
            self._inherited.append(old)
        elif old and old.loop.is_running():
            raise InvalidArgumentError("an AsyncClient serves one event loop at a time: threads can share a Client")
        acknowledgements = Acknowledgements(self._acknowledge, self.spawn)
        self._state = _LoopState(loop, os.getpid(), Connections(self.settings), acknowledgements)
        return self._state

    def spawn(self, work: Coroutine[Any, Any, T], *, is_cleanup: bool = False) -> asyncio.Task[T]:
        """Runs `work` in the background. `close` waits for a cleanup, and cancels any other task."""
        tasks = self.state.cleanups if is_cleanup else self.state.tasks
        task = asyncio.create_task(work)
        tasks.add(task)
        task.add_done_callback(tasks.discard)
        return task

    def check_open(self) -> None:
        if self.is_closed:
            raise ClosedError("the client is closed")

    async def send(self, request: Request, parse: Callable[[Response], T], subject: UUID | None = None) -> T:
        """Sends a request without an id of its own. An unknown outcome names `subject`."""
        attempts = _Attempts()
        try:
            return await self._send(request, parse, attempts, self.settings.timeout)
        except Failure as last:
            if request.effect is Effect.READ or not attempts.open or last.is_conflict:
                error = last.to_error(f"{attempts}{_advice(last, Effect.READ if subject else request.effect)}", subject)
            else:
                advice = "send it again" if request.effect is Effect.REPEATABLE else "read the key before a retry"
                error = _unknown(attempts, subject, advice)
        raise error

    async def write(self, request: Request, parse: Callable[[Response], T], home: str, id: UUID | None) -> T:
        """Sends a write so that it happens once. The caller's own `id` is never acknowledged: it may come again."""
        if id is None and not self.settings.write_ids:
            return await self.send(replace(request, effect=Effect.WRITE), parse)
        return await self.write_as(request, parse, id or uuid4(), None if id else home)

    async def write_as(self, request: Request, parse: Callable[[Response], T], id: UUID, home: str | None) -> T:
        """Sends a write under `id`. With a `home` it acknowledges the outcome, if each copy had a certain response."""
        request = replace(request, headers={**request.headers, "Idempotency-Key": str(id)}, effect=Effect.REPEATABLE)
        attempts = _Attempts()
        try:
            result = await self._send(request, parse, attempts, self.settings.timeout)
        except Failure as failure:
            last = failure
        else:
            if home and not attempts.open:
                self.state.acknowledgements.add(id, home)
            return result
        if home and not attempts.open and last.problem.get("status") not in (None, 400, 401, 403):
            self.state.acknowledgements.add(id, home)
        # A conflict is the outcome of the id, so it holds for all copies.
        if not attempts.open or last.is_conflict:
            raise last.to_error(f"{attempts}{_advice(last, request.effect)}", id)
        return await self._settle(replace(request, is_urgent=True), parse, id, attempts, last)

    async def _settle(
        self, request: Request, parse: Callable[[Response], T], id: UUID, attempts: _Attempts, last: Failure
    ) -> T:
        """Aborts a write with an unknown outcome. If the abort comes too late, one more copy fetches the response."""
        timeout = min(self.settings.timeout, _SETTLE_SECONDS)
        abort = replace(abort_request(id), is_urgent=True, attempt_timeout=0.4 * timeout)
        outcome: Outcome | None = None
        with suppress(Failure):
            outcome = await self._send(abort, lambda response: parse_outcome(response.json()), _Attempts(), timeout)
            if outcome == "committed":
                return await self._send(request, parse, _Attempts(), timeout)
        if outcome != "not_committed":
            raise _unknown(attempts, id, f"abort the id {id} to settle it")
        if last.problem and not last.is_transient:
            raise last.to_error(f"{attempts}; the write did not happen", id)
        message = f"{last}{attempts}; the write was then aborted, so it did not happen and may be retried"
        raise UnavailableError(message, problem=last.problem, id=id) from last.__cause__

    async def connect(self, attempt: Callable[[str, float], Awaitable[T]]) -> T:
        """Calls `attempt` with an endpoint and a timeout, with the retries of a read."""
        self.check_open()
        attempts = _Attempts()

        async def bounded(endpoint: str, deadline: float) -> T:
            return await attempt(endpoint, min(deadline - monotonic(), self.settings.attempt_timeout))

        try:
            return await self._retry(bounded, Effect.READ, attempts, self.settings.timeout)
        except Failure as last:
            error = last.to_error(str(attempts))
        raise error

    async def _send(self, request: Request, parse: Callable[[Response], T], attempts: _Attempts, timeout: float) -> T:
        if not request.is_urgent:
            self.check_open()
        connections = self.state.connections
        # A write without an id cannot be repeated, so an early end gains nothing.
        longest = timeout if request.effect is Effect.WRITE else self.settings.attempt_timeout
        longest = min(longest, request.attempt_timeout or longest)

        async def attempt(endpoint: str, deadline: float) -> T:
            response = await connections.exchange(endpoint, request, min(deadline - monotonic(), longest))
            return interpret(lambda: parse(response))

        if request.is_urgent:
            return await self._retry(attempt, request.effect, attempts, timeout)
        deadline = monotonic() + timeout
        await self._take_slot(connections.slots, timeout)
        try:
            return await self._retry(attempt, request.effect, attempts, deadline - monotonic())
        finally:
            connections.slots.release()

    async def _take_slot(self, slots: asyncio.Semaphore, timeout: float) -> None:
        if not slots.locked():
            await slots.acquire()
            return
        # The rest of the time is left for the request itself.
        with anyio.move_on_after(0.8 * timeout):
            await slots.acquire()
            return
        message = f"all {self.settings.max_connections} connections of the client stayed in use"
        raise Failure(message, is_open=False, is_transient=True)

    async def _retry(
        self, attempt: Callable[[str, float], Awaitable[T]], effect: Effect, attempts: _Attempts, timeout: float
    ) -> T:
        """Tries each endpoint once without a delay, and then retries after delays. Raises the last failure."""
        deadline = monotonic() + timeout
        endpoints, delays = self.settings.endpoints, self.settings.retries.delays()
        at, untried = self._current, len(endpoints) - 1
        while True:
            attempts.count += 1
            try:
                return await attempt(endpoints[at], deadline)
            except Failure as failure:
                if failure.is_open:
                    attempts.open = failure
                if failure.blames_endpoint:
                    at = self._fail_over(at)
                if not failure.is_transient or (failure.is_open and effect is Effect.WRITE):
                    raise
                if failure.blames_endpoint and untried:
                    untried, delay = untried - 1, 0.0
                else:
                    delay = next(delays, timeout) + failure.retry_after
                if monotonic() + delay >= deadline:
                    raise
                await asyncio.sleep(delay)
                # A sleep may end late. An attempt without time would leave the outcome unknown for nothing.
                if monotonic() >= deadline:
                    raise

    def _fail_over(self, failed: int) -> int:
        following = (failed + 1) % len(self.settings.endpoints)
        if self._current == failed:
            self._current = following
        return following

    def leave(self, endpoint: str) -> None:
        """Moves later calls away from an endpoint that has failed."""
        if self.endpoint == endpoint:
            self._fail_over(self._current)

    @property
    def endpoint(self) -> str:
        return self.settings.endpoints[self._current]

    async def _acknowledge(self, request: Request) -> None:
        await self.send(request, lambda response: response.expect(200))

    async def close(self) -> None:
        if self.is_closed:
            return
        self.is_closed, state = True, self.state
        state.acknowledgements.stop()
        try:
            for stream in list(state.streams):
                await stream.close()
            await cancel_tasks(state.tasks)
            if state.cleanups:
                await asyncio.wait(state.cleanups, timeout=_SETTLE_SECONDS)
            with anyio.move_on_after(_SETTLE_SECONDS):
                await state.acknowledgements.flush()
        finally:
            await cancel_tasks(state.cleanups)
            await state.connections.close()


def abort_request(id: UUID) -> Request:
    return Request("POST", f"/transactions/{id}/abort", effect=Effect.REPEATABLE)


def _advice(failure: Failure, effect: Effect) -> str:
    if effect is Effect.READ:
        return "; the call may be retried" if failure.is_transient else ""
    return "; the write did not happen" + (" and may be retried" if failure.is_transient else "")


def _unknown(attempts: _Attempts, id: UUID | None, advice: str) -> Error:
    assert attempts.open
    message = f"{attempts.open}{attempts}; the outcome of the write is unknown: {advice}"
    error = UnknownOutcomeError(message, problem=attempts.open.problem, id=id)
    error.__cause__ = attempts.open.__cause__
    return error
