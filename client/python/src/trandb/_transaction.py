"""Transactions that read first. The client records versions and buffers writes, and one request commits them."""

import functools
import inspect
import os
import threading
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from typing import Any, Concatenate, NoReturn, ParamSpec, Protocol, TypeVar
from uuid import UUID

from ._arguments import HasId, Seconds, Value, check_flags, check_key, to_seconds, to_uuid
from ._clock import now
from ._folding import Folding, unmet
from ._json_values import from_json_value, to_json_value
from ._operations import Check, Read, Write
from ._range import Range, to_range
from ._reader import check_keys
from ._results import Committed
from ._running import NESTING, note_run, refuse_in_function
from ._settings import Retries, to_retries
from ._signals import is_from_signal
from ._subtasks import Subtasks
from ._workspace import Workspace
from ._writer import AsyncWriter
from .errors import (
    AccessError,
    ClosedError,
    ConflictError,
    Error,
    FailedCheck,
    InvalidArgumentError,
    RefusedError,
    UnknownOutcomeError,
    UnmetConditionError,
)

P = ParamSpec("P")
T = TypeVar("T")

RERUNS = Retries(count=50, min_delay=0.005, max_delay=0.25)
_RANGES_MAX = 16


class Guard(Protocol):
    """A lock or a leadership."""

    @property
    def guard(self) -> Check: ...


class TransactionWrites(ABC):
    """The part of a transaction that sends nothing: its conditions and writes take effect at the commit.

    Each condition and each write sees the writes before it.
    """

    def __reduce__(self) -> NoReturn:
        raise TypeError("a transaction cannot be copied or pickled, since the copy's writes would be lost: pass values")

    @abstractmethod
    def _state(self) -> AbstractContextManager[Workspace]:
        """Lends the workspace to one thread at a time. The block must not await."""

    def _buffer(self, write: Write) -> None:
        with self._state() as state:
            state.write(write)

    def require(self, *conditions: Check | Guard) -> None:
        """Commits only if each `Check` holds, and each lock is held. Otherwise it raises `UnmetConditionError`.

        A condition sees the earlier writes of the transaction. Other writers cause no conflict while it holds, unless
        the commit has to read a written key to decide it.
        """
        checks = [condition if isinstance(condition, Check) else condition.guard for condition in conditions]
        with self._state() as state:
            for check in checks:
                state.require(check)

    def put(
        self,
        key: str,
        value: Value,
        *,
        ttl: Seconds | None = None,
        session: HasId | str | None = None,
        keep_ttl: bool = False,
    ) -> None:
        """Sets the key's value. It removes the key's expiry, unless `keep_ttl` is set."""
        self._buffer(Write.put(key, value, ttl=ttl, session=session, keep_ttl=keep_ttl))

    def put_json(
        self,
        key: str,
        value: object,
        *,
        ttl: Seconds | None = None,
        session: HasId | str | None = None,
        keep_ttl: bool = False,
    ) -> None:
        """Like `put`, with the value as compact JSON."""
        self.put(key, to_json_value(value), ttl=ttl, session=session, keep_ttl=keep_ttl)

    def delete(self, key: str) -> None:
        """Deletes the key. It need not have a value."""
        self._buffer(Write.delete(key))

    def delete_range(self, keys: Range | str) -> None:
        """Deletes the keys that the range has at the commit: up to 10,000 in all ranges, with 1 MiB of names."""
        self._buffer(Write.delete_range(keys))

    def add(self, key: str, amount: int = 1, *, ttl: Seconds | None = None, session: HasId | str | None = None) -> None:
        """Adds to the key's integer. It reads nothing, so it causes no conflict."""
        self._buffer(Write.add(key, amount, ttl=ttl, session=session))

    def set_if_greater(
        self, key: str, number: int, *, ttl: Seconds | None = None, session: HasId | str | None = None
    ) -> None:
        """Keeps the greater of `number` and the key's integer."""
        self._buffer(Write.set_if_greater(key, number, ttl=ttl, session=session))

    def append(
        self, key: str, suffix: Value, *, ttl: Seconds | None = None, session: HasId | str | None = None
    ) -> None:
        """Appends to the key's value."""
        self._buffer(Write.append(key, suffix, ttl=ttl, session=session))

    def set_ttl(self, key: str, ttl: Seconds) -> None:
        """Lets the key expire `ttl` after the commit. The commit fails if the key has no value."""
        self._buffer(Write.set_ttl(key, ttl))

    def persist(self, key: str) -> None:
        """Removes the key's expiry. The commit fails if the key has no value."""
        self._buffer(Write.persist(key))


def _tracked(
    read: Callable[Concatenate["AsyncTransaction", P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate["AsyncTransaction", P], Coroutine[Any, Any, T]]:
    """Notes a read at its call, so that the commit also finds a read that was never awaited."""

    @functools.wraps(read)
    def call(self: "AsyncTransaction", /, *arguments: P.args, **options: P.kwargs) -> Coroutine[Any, Any, T]:
        self._subtasks.note_use()
        self._calls.append(coroutine := read(self, *arguments, **options))
        return coroutine

    return call


class AsyncTransaction(TransactionWrites):
    """One attempt of a transaction. Nothing is locked while it runs.

    A read returns the transaction's own write, or else its earlier read, or else the server's value. The commit checks
    all reads, so successive reads are known to be of one moment only once it succeeds.
    """

    def __init__(self, client: AsyncWriter, *, run: int = 0) -> None:
        """`run` counts the runs of a function from 1. It is 0 if the caller commits."""
        refuse_in_function(client, NESTING)
        self._open_state: Workspace | None = Workspace()
        self._was_used_late = False
        self._mistake: InvalidArgumentError | None = None
        """A refused call of the client. It prevents the commit, even if the function has caught it."""
        self._process, self._mutex = os.getpid(), threading.RLock()
        self._owner, self._client, self._run = client, client._internal(), run
        self._ending: Committed | UnknownOutcomeError | None = None
        """The result of a commit that has written, or may have."""
        self._calls: list[Coroutine[Any, Any, object]] = []
        self._subtasks = Subtasks()
        self._finalizer: weakref.finalize[Any, AsyncTransaction] | None = None
        if run:
            note_run(self)
        else:
            self._finalizer = weakref.finalize(self, _report_lost_writes, self._open_state, self._process)

    @contextmanager
    def _state(self) -> Iterator[Workspace]:
        self._check_process()
        with self._mutex:
            self._subtasks.note_use()
            if (state := self._open_state) is None:
                self._was_used_late = True
                message = "the transaction has already ended by a commit or a rollback, so this call has no effect"
                raise ClosedError(message)
            yield state

    def _is_open_on(self, client: object) -> bool:
        return client is self._owner and self._open_state is not None and self._process == os.getpid()

    def _check_process(self) -> None:
        if self._process != os.getpid():
            raise RuntimeError("a transaction stays with the parent of a fork: begin another one in the child")

    @_tracked
    async def get(self, key: str) -> bytes | None:
        """Returns the key's value, or `None` if it has none."""
        with self._state() as state:
            if state.is_known(key := check_key(key)):
                return state.value(key)
        entry = await self._client.get(key)
        with self._state() as state:
            state.record_entry(key, entry)
            return state.value(key)

    get_value = get

    @_tracked
    async def get_json(self, key: str) -> Any:
        """Returns the key's value as `Entry.json` does, or `None` if it has none."""
        value = await self.get(key)
        return None if value is None else from_json_value(value)

    @_tracked
    async def get_many(self, keys: Iterable[str]) -> list[bytes | None]:
        """Returns the values in the order of the keys. Keys that were not read before are of one moment."""
        wanted = check_keys(keys)
        with self._state() as state:
            unknown = [key for key in wanted if not state.is_known(key)]
        entries = await self._client.get_many(unknown)
        with self._state() as state:
            for key, entry in zip(unknown, entries, strict=True):
                state.record_entry(key, entry)
            return [state.value(key) for key in wanted]

    @_tracked
    async def get_range(
        self, keys: Range | str, *, limit: int | None = None, reverse: bool = False
    ) -> dict[str, bytes]:
        """Returns the keys of a prefix or a range with their values, in byte order: up to 10,000, or the first `limit`.

        The commit conflicts if a key was created, changed or deleted in the part that was read.
        """
        check_flags(reverse=reverse)
        rest = to_range(keys)
        if (limit or 0) < 0:
            raise InvalidArgumentError("a limit is not negative")
        found: list[tuple[str, bytes]] = []
        while limit is None or len(found) < limit:
            with self._state() as state:
                size = None if limit is None else state.page_limit(rest, limit - len(found))
            page = (await self._client.commit(reads=[Read(rest, size, reverse)])).pages[0]
            with self._state() as state:
                visible = state.record_page(page, rest)
            found += reversed(visible) if reverse else visible
            if page.next is None or page.next not in rest:
                break
            rest = rest.following(page.next, reverse=reverse)
        return dict(found[:limit])

    def rollback(self) -> None:
        """Ends the transaction without a write. Dropping it instead prints an error if it has writes."""
        self._open_state = None
        if self._finalizer:
            self._finalizer.detach()

    async def commit(self, *, id: UUID | str | None = None) -> Committed:
        """Writes at one moment, if all reads are still current. Otherwise it raises `ConflictError`."""
        if self._run:
            raise InvalidArgumentError("a transaction function must not commit: return from it, or use begin()")
        refuse_in_function(self._owner, NESTING)
        return await self._commit(None if id is None else to_uuid(id))

    async def _commit(self, id: UUID | None) -> Committed:
        self._check_process()
        with self._mutex:
            if isinstance(self._ending, Committed):
                return self._ending
            if self._ending:
                raise self._ending
            with self._state() as state:
                self.rollback()
            self._ending = UnknownOutcomeError("an earlier commit of the transaction has not returned", id=id)
        try:
            if self._mistake:
                raise self._mistake
            await self._check_idle()
            self._ending = await (self._write_as(state, id) if id else self._write(state, None))
        except Error as error:
            self._ending = error if isinstance(error, UnknownOutcomeError) else None
            raise
        return self._ending

    async def _check_idle(self) -> None:
        """Refuses the commit if a read or a task is still at work on the ended transaction."""
        is_reading = any(inspect.getcoroutinestate(call) != inspect.CORO_CLOSED for call in self._calls)
        await self._client._sender.runtime.let_tasks_begin()
        if is_reading or self._was_used_late or self._subtasks.are_unfinished():
            raise InvalidArgumentError("work on the transaction has not ended, so nothing was written: await it")

    async def _write_as(self, state: Workspace, id: UUID) -> Committed:
        """A repeat reads what the first commit under `id` has written, and may fail by just that."""
        try:
            return await self._write(state, id)
        except Error as error:
            if error.outcome == "unknown" or (error.id == id and error.code != "id_reused"):
                raise
            if isinstance(error, (ConflictError, RefusedError)) and not isinstance(error, AccessError):
                await self._check_not_committed(id, error)
            else:
                self._client._sender.check_settled(id)
            raise

    async def _check_not_committed(self, id: UUID, refusal: Error) -> None:
        try:
            outcome = await self._client.outcome(id)
        except Error as error:
            message = f"this call wrote nothing, but an earlier one may have: abort the id {id} to settle it"
            raise UnknownOutcomeError(message, problem=refusal.problem, id=id) from error
        if outcome == "committed":
            message = f"an earlier call under the id {id} has committed, but its result is lost, so do not repeat it"
            raise UnknownOutcomeError(message, problem=refusal.problem, id=id) from None
        if outcome != "not_committed":
            self._client._sender.check_settled(id)

    async def _write(self, state: Workspace, id: UUID | None) -> Committed:
        if len(state.reads) + len(state.pages) <= 1 and not (state.steps or state.deleted or state.conditions or id):
            return Committed()
        folding = Folding(self._client, state)
        try:
            writes = await folding.fold()
        except (InvalidArgumentError, RefusedError, UnmetConditionError):
            # A stale read or an earlier condition comes first.
            await self._send(state, folding.conditions, [], None)
            raise
        committed = await self._send(state, folding.conditions, writes, id)
        if folding.results and not committed.results_omitted:
            return replace(committed, results={**folding.results, **committed.results})
        return committed

    async def _send(
        self, state: Workspace, conditions: list[Check], writes: list[Write], id: UUID | str | None
    ) -> Committed:
        reads = state.read_checks()
        # A request names the version of a key once.
        conditions = [check for check in conditions if check not in reads]
        for check in conditions:
            if "version" in check._row and check._row.get("key") in state.reads:
                await self._client.commit(checks=reads)
                raise unmet(check)
        try:
            return await self._client._commit(reads + conditions, (), writes, id)
        except UnmetConditionError:
            raise
        except RefusedError as error:
            ranges = len(state.deleted) + sum("prefix" in check._row for check in reads + conditions)
            if ranges > _RANGES_MAX and error.status in (400, 413):
                advice = f"each get_range, delete_range and condition on a range counts, up to {_RANGES_MAX}"
                error.args = (f"{error}; {advice}: use one larger range outside of the loop",)
            raise
        except ConflictError as error:
            is_of_conditions = error.failed and not any(_is_read(check, state) for check in error.failed)
            # The server may have stopped at a condition, which may derive from a stale read.
            if is_of_conditions and await self._are_current(reads):
                raise UnmetConditionError(str(error), problem=error.problem, id=error.id) from None
            raise

    async def _are_current(self, reads: list[Check]) -> bool | None:
        """Returns `None` if the server does not tell."""
        try:
            await self._client.commit(checks=reads)
        except Error as error:
            return False if isinstance(error, ConflictError) else None
        return True

    async def _may_have_mixed_moments(self) -> bool:
        # The child of a fork must not run its parent's function again.
        if self._process != os.getpid():
            return False
        with self._mutex:
            reads = state.read_checks() if (state := self._open_state) else []
        return len(reads) > 1 and await self._are_current(reads) is False


def _report_lost_writes(state: Workspace, process: int) -> None:
    """Runs as a finalizer, so Python prints the exception. The child of a fork drops its copy silently."""
    if (lost := [*state.steps, *state.deleted]) and process == os.getpid():
        raise InvalidArgumentError(
            f"a transaction was dropped, so its write of {lost[0]!r} is lost: end it with commit() or rollback()"
        )


def _is_read(check: FailedCheck, state: Workspace) -> bool:
    if check.at is None:
        return check.key in state.reads
    name, _, index = check.at.rstrip("]").partition("[")
    return name == "checks" and int(index) < len(state.reads) + len(state.pages)


class Reruns:
    """Begins and commits the runs of a transaction function, and decides whether it runs again."""

    def __init__(self, client: AsyncWriter, retries: Retries | int, timeout: Seconds | None) -> None:
        self._delays = to_retries(retries, RERUNS).delays()
        self._deadline = now() + (client._sender.settings.timeout if timeout is None else to_seconds(timeout))
        self._client, self._count = client, 0

    def begin(self) -> AsyncTransaction:
        """Returns the transaction of the next run."""
        self._count += 1
        return AsyncTransaction(self._client, run=self._count)

    async def after_function(self, transaction: AsyncTransaction, error: Exception) -> float | None:
        """Returns the delay before the next run. An exception may stem from reads of two moments."""
        if isinstance(error, Error) or is_from_signal(error) or not await transaction._may_have_mixed_moments():
            return None
        return self._next_delay()

    async def commit(self, transaction: AsyncTransaction) -> float | None:
        """Returns `None` after a success, and the delay before the next run after a conflict."""
        try:
            await transaction._commit(None)
        except ConflictError as error:
            if isinstance(error, UnmetConditionError) or (delay := self._next_delay()) is None:
                raise
            return delay
        return None

    def _next_delay(self) -> float | None:
        delay = next(self._delays, None)
        return delay if delay is not None and now() + delay < self._deadline else None
