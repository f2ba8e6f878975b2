"""The calls of one client: their ids, their outcomes, and the state that they share."""

import os
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Protocol, TypeVar
from uuid import UUID
from weakref import WeakValueDictionary

from ._acknowledgements import Acknowledgements
from ._attempts import COPY_AGE_MAX, RETRY_AGE_MAX, Attempts
from ._call import Call
from ._clock import Deadline, now
from ._endpoints import Endpoint
from ._http import Effect, Failure, Request, Response, interpret
from ._ids import new_id
from ._leader_cache import LOOKUP_TIMEOUT, LeaderCache
from ._lock_pauses import LockPauses
from ._proxies import SlashGuard
from ._results import Outcome, parse_outcome
from ._routing import HedgeBudget, Router
from ._runtime import Runtime
from ._settings import Settings
from ._sharing import Slots, WeakGroup
from .errors import ClosedError, Error, UnavailableError

T = TypeVar("T")

# The time for each of the two steps that settle an unknown outcome after the timeout of its call.
_SETTLE_SECONDS = 5.0
_CLOSE_SECONDS = 10.0
_UNSETTLED_MAX = 1024
_LOOKUP = Request("GET", "/cluster", is_auxiliary=True)
_DATABASE_PROBE = Request("GET", "/limits", is_urgent=True, is_auxiliary=True)


class _Dependent(Protocol):
    async def close(self) -> None: ...


class _Hold(Protocol):
    def end(self) -> None: ...


@dataclass(slots=True)
class LocalState:
    """The parts of a client that belong to one runtime."""

    runtime: Runtime
    connections: Slots
    stale_connections: Slots
    """The slots of stale reads, which must not queue behind calls that wait for a majority."""
    acknowledgements: Acknowledgements
    dependents: WeakGroup[_Dependent] = field(default_factory=WeakGroup)
    """The streams and the renewed leases, which end with the client."""
    holds: WeakGroup[_Hold] = field(default_factory=WeakGroup)
    """The snapshots of loops."""
    lock_queues: WeakValueDictionary[str, Slots] = field(default_factory=WeakValueDictionary)
    lock_pauses: LockPauses = field(default_factory=LockPauses)


class Sender:
    """The state that all objects of one client share."""

    def __init__(self, settings: Settings, new_runtime: Callable[[], Runtime]) -> None:
        self.settings, self.new_runtime = settings, new_runtime
        self._leaders, budget = LeaderCache(), HedgeBudget()
        self.router, self._stale_router = (Router(settings.endpoints, self._leaders, budget) for _ in range(2))
        """A node without a majority serves stale reads, while other calls leave it."""
        self.is_closed = False
        self._slash_guard = SlashGuard()
        self._unsettled: OrderedDict[UUID, Attempts] = OrderedDict()
        """The latest writes whose calls have ended without an outcome."""
        self._states: dict[int, LocalState] = {}
        """By process. A child keeps the state of its parent, whose finalizers would disturb the parent's sockets."""

    @property
    def state(self) -> LocalState:
        process = os.getpid()
        state = self._states.get(process) or self._states.setdefault(process, self._new_state())
        if not state.runtime.is_current():
            state = self._states[process] = self._new_state()
        return state

    @property
    def runtime(self) -> Runtime:
        return self.state.runtime

    def _new_state(self) -> LocalState:
        runtime = self.new_runtime()
        connections, stale_connections = (Slots(runtime, self.settings.max_connections) for _ in range(2))
        return LocalState(runtime, connections, stale_connections, Acknowledgements(runtime, self._acknowledge))

    def check_open(self) -> None:
        if self.is_closed:
            raise ClosedError("the client is closed")

    async def send(self, request: Request, parse: Callable[[Response], T], subject: UUID | None = None) -> T:
        """Sends a request without an id of its own. An unknown outcome names `subject`."""
        attempts = Attempts()
        try:
            return await self._send(request, parse, attempts, self.settings.timeout)
        except Failure as last:
            if request.effect is Effect.READ or not attempts.open or last.is_conflict:
                error = attempts.failed(last, Effect.READ if subject else request.effect, subject)
            else:
                advice = "send it again" if request.effect is Effect.REPEATABLE else "read the key before a retry"
                error = attempts.unknown(subject, advice)
        raise error

    async def write(self, request: Request, parse: Callable[[Response], T], home: str, id: UUID | None) -> T:
        """Sends a write so that it happens once. The caller's own `id` is never acknowledged: it may come again."""
        if id is None and not self.settings.write_ids:
            return await self.send(replace(request, effect=Effect.WRITE), parse)
        return await self.write_as(request, parse, id or new_id(), None if id else home)

    async def write_as(self, request: Request, parse: Callable[[Response], T], id: UUID, home: str | None) -> T:
        """Gives a write its `id`, and sends it. With a `home` it acknowledges the outcome, if no copy is open."""
        request.headers, request.effect = {**request.headers, "Idempotency-Key": str(id)}, Effect.REPEATABLE
        earlier = self._unsettled.get(id)
        attempts = replace(earlier, count=0) if earlier else Attempts(RETRY_AGE_MAX, may_be_repeat=home is None)
        if self.is_closed and not request.is_urgent:
            self.check_settled(id)
        try:
            result = await self._send(request, parse, attempts, self.settings.timeout)
        except Failure as failure:
            last = failure
        except BaseException:
            self._note_unsettled(id, attempts)
            raise
        else:
            if home and not attempts.may_arrive_again:
                self.state.acknowledgements.add(id, home, attempts.receipt)
            return result
        has_outcome = attempts.receipt or last.problem.get("status") not in (None, 400, 401, 403, 421)
        if home and attempts.count and not attempts.may_arrive_again and has_outcome:
            self.state.acknowledgements.add(id, home, attempts.receipt)
        # A conflict is the outcome of the id, so it holds for all copies.
        if not attempts.open or last.is_conflict:
            raise attempts.failed(last, request.effect, id)
        return await self._settle(replace(request, is_urgent=True), parse, id, attempts, last)

    async def _settle(
        self, request: Request, parse: Callable[[Response], T], id: UUID, attempts: Attempts, last: Failure
    ) -> T:
        """Aborts a write with an unknown outcome. If the abort comes too late, one more copy fetches the response."""
        self._note_unsettled(id, attempts)
        timeout = min(self.settings.timeout, _SETTLE_SECONDS)
        abort = replace(abort_request(id), is_urgent=True, attempt_timeout=0.4 * timeout)
        outcome: Outcome | None = None
        with suppress(Failure):
            outcome = await self._send(abort, lambda response: parse_outcome(response.json()), Attempts(), timeout)
            if outcome == "committed":
                return await self._send(request, parse, Attempts(COPY_AGE_MAX, attempts.first_sent_at), timeout)
        if outcome == "committed":
            raise attempts.unknown(id, f"the id {id} has committed, but its result is lost, so do not repeat it")
        attempts.check_outcome_kept(id)
        if outcome != "not_committed":
            raise attempts.unknown(id, f"abort the id {id} to settle it")
        self._unsettled.pop(id, None)
        if last.problem and not last.is_transient:
            raise attempts.failed(last, request.effect, id)
        last = attempts.explain(last)
        message = (
            f"{last}{attempts.describe(last)}; the write was then aborted, so it did not happen and may be retried"
        )
        raise UnavailableError(message, problem=last.problem, id=id) from last.__cause__

    def _note_unsettled(self, id: UUID, attempts: Attempts) -> None:
        if attempts.open:
            # The traceback of the real failure would keep the write's body alive.
            summary = Failure(str(attempts.open), is_open=True, is_transient=True)
            self._unsettled[id] = replace(attempts, open=summary, telling=None, outage=None, wrong_database=None)
            if len(self._unsettled) > _UNSETTLED_MAX:
                self._unsettled.popitem(last=False)

    def check_settled(self, id: UUID) -> None:
        """Raises `UnknownOutcomeError` if an earlier call of this client under `id` has ended without an outcome."""
        if attempts := self._unsettled.get(id):
            raise attempts.unknown(id, f"abort the id {id} to settle it")

    def check_outcome(self, id: UUID, outcome: Outcome | None) -> None:
        """Raises `UnknownOutcomeError` if the server denies a write of this client that it may have forgotten."""
        if outcome != "committed" and (attempts := self._unsettled.get(id)):
            attempts.check_outcome_kept(id)

    async def connect(self, request: Request, attempt: Callable[[Endpoint, Deadline], Awaitable[T]]) -> T:
        """Calls `attempt` to open a stream, with the retries of a read."""
        self.check_open()
        attempts, deadline = Attempts(), now() + self.settings.timeout
        try:
            return await Call(self.settings, self.runtime, self.router, request, attempt, attempts, deadline).run()
        except Failure as last:
            failure = attempts.explain(last)
        raise failure.to_error(attempts.describe(failure))

    async def read_once(self, endpoint: Endpoint, request: Request, deadline: Deadline) -> Response:
        """Sends one copy of a read."""
        response = await self.runtime.network.exchange(endpoint, request, deadline, self.settings.database.header)
        await self.settings.database.check_response(request, response)
        return response

    def leave(self, endpoint: Endpoint, address: object) -> None:
        """Leaves a node that has failed outside of a call."""
        self.router.leave(endpoint)
        self.runtime.network.leave(endpoint, address)

    async def _send(self, request: Request, parse: Callable[[Response], T], attempts: Attempts, timeout: float) -> T:
        async def attempt(endpoint: Endpoint, deadline: Deadline) -> T:
            if request.needs_exact_path:
                await self._slash_guard.check(state.runtime.network, endpoint, deadline)
            response = await state.runtime.network.exchange(endpoint, request, deadline, database.header)
            await database.check_response(request, response)
            attempts.note_response(response)
            try:
                return interpret(lambda: parse(response))
            except Failure as failure:
                failure.name_subject(request)
                raise

        async def run() -> T:
            if database.must_be_asked and request.may_write:
                await self._learn_database(request.attempt_timeout, deadline - now())
            return await call.run(self._find_leader(request))

        state, database, deadline = self.state, self.settings.database, min(now() + timeout, request.deadline)
        router = self._stale_router if request.is_stale else self.router
        connections = state.stale_connections if request.is_stale else state.connections
        call = Call(self.settings, state.runtime, router, request, attempt, attempts, deadline)
        if request.is_urgent:
            return await run()
        self.check_open()
        ticket = object()
        try:
            try:
                # The rest of the time is left for the request itself.
                if not await connections.take(ticket, 0.8 * timeout):
                    message = f"all {self.settings.max_connections} connections of the client stayed in use"
                    raise Failure(message, is_open=False, is_transient=True)
                return await run()
            finally:
                connections.leave(ticket)
        except BaseException:
            # A signal handler may have raised in the first `leave`.
            connections.leave(ticket)
            raise

    async def _learn_database(self, attempt_timeout: float, timeout: float) -> None:
        """Makes the read before a first write. Its attempts are recorded apart, since none of them can write."""
        probe, attempts = replace(_DATABASE_PROBE, attempt_timeout=attempt_timeout), Attempts()
        try:
            await self._send(probe, Response.json, attempts, timeout)
        except Failure as last:
            failure = attempts.explain(last)
        else:
            self.settings.database.was_asked = True
            return
        failure.args = (f"{failure}{attempts.describe(failure)}",)
        raise failure

    def _find_leader(self, request: Request) -> Endpoint | None:
        """Returns the leader of the request's shard, if it is known. Starts a background lookup when one is due."""
        if not request.key or request.is_stale or len(self.settings.endpoints) == 1:
            return None
        if self._leaders.claim_lookup() and not self.is_closed:
            for endpoint in self.settings.endpoints:
                self.runtime.spawn(partial(self._look_up_shards, endpoint))
        return self._leaders.route(request.key, self.router.current)

    async def _look_up_shards(self, endpoint: Endpoint) -> None:
        """Asks an endpoint which shards it leads. A failure causes no failover: a proxy may refuse only this route."""
        deadline = Deadline(LOOKUP_TIMEOUT, now() + LOOKUP_TIMEOUT, self.settings.connect_timeout)
        try:
            response = await self.runtime.network.exchange(endpoint, _LOOKUP, deadline, None)
            interpret(lambda: self._leaders.update(endpoint, response.json()))
        except (Failure, Error):
            self._leaders.forget(endpoint)

    async def _acknowledge(self, request: Request) -> None:
        await self.send(request, lambda response: response.expect(200))

    async def drain(self, deadline: float) -> None:
        """Finishes the cleanups, and acknowledges the last outcomes. Each gets half of the time."""
        for hold in self.state.holds:
            hold.end()
        await self.runtime.wait_for_cleanups((now() + deadline) / 2)
        await self.state.acknowledgements.flush(deadline)

    async def close(self) -> None:
        if self.is_closed:
            return
        self.is_closed, state = True, self.state
        state.acknowledgements.stop()
        try:
            for dependent in state.dependents:
                await dependent.close()
            await self.drain(now() + _CLOSE_SECONDS)
        finally:
            await state.runtime.close()


def abort_request(id: UUID) -> Request:
    return Request("POST", f"/transactions/{id}/abort", effect=Effect.REPEATABLE)
