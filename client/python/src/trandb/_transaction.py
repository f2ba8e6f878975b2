"""Transactions that read first. The client records versions and buffers writes, and one request commits them."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from time import monotonic
from typing import Protocol
from uuid import UUID

from ._arguments import HasId, Seconds, Value, check_integer, check_key
from ._operations import Check, Read, Write
from ._range import Range, to_range
from ._reader import check_keys
from ._results import Committed, Entry, Page
from ._settings import Retries
from ._writer import AsyncWriter
from .errors import ClosedError, ConflictError, Error, FailedCheck, InvalidArgumentError, UnmetConditionError

RERUNS = Retries(count=50, min_delay=0.005, max_delay=0.25)
_RANGE_KEYS_MAX = 10_000


class Guard(Protocol):
    """A lock or a leadership."""

    @property
    def guard(self) -> Check: ...


@dataclass(slots=True)
class _State:
    reads: dict[str, Entry | None] = field(default_factory=dict)
    pages: list[tuple[Page, dict[str, bytes]]] = field(default_factory=list)
    conditions: list[Check] = field(default_factory=list)
    deleted: list[Range] = field(default_factory=list)
    """The deletions of ranges, which precede all of `writes`."""
    writes: dict[str, Write] = field(default_factory=dict)

    def was_read(self, key: str) -> bool:
        return key in self.reads or any(key in page.range for page, _ in self.pages)

    def is_deleted(self, key: str) -> bool:
        return any(key in keys for keys in self.deleted)

    def is_known(self, key: str) -> bool:
        write = self.writes.get(key)
        return bool(write and write._op in ("put", "delete")) or self.is_deleted(key) or self.was_read(key)

    def value(self, key: str) -> bytes | None:
        """Returns the value of a known key: the first read of it, with the transaction's write applied."""
        if self.is_deleted(key):
            old = None
        elif key in self.reads:
            old = entry.value if (entry := self.reads[key]) else None
        else:
            old = next((values.get(key) for page, values in self.pages if key in page.range), None)
        return _apply(self.writes[key], old) if key in self.writes else old

    def record(self, page: Page, requested: Range) -> list[tuple[str, bytes]]:
        """Records a page. Returns the keys that it covers as the transaction sees them, in byte order."""
        if not any((page.range, page.version) == (known.range, known.version) for known, _ in self.pages):
            self.pages.append((page, {entry.key: entry.value for entry in page.entries}))
        known_keys = {*self.reads, *self.writes}.union(*(values for _, values in self.pages))
        keys = sorted(key for key in known_keys if key in page.range and key in requested)
        return [(key, value) for key in keys if (value := self.value(key)) is not None]

    def page_limit(self, keys: Range, count: int) -> int:
        """Returns the size of a page that has `count` keys which the transaction has not deleted."""
        if any(keys.prefix.startswith(gone.prefix) or gone.prefix.startswith(keys.prefix) for gone in self.deleted):
            return _RANGE_KEYS_MAX
        hidden = sum(write._op == "delete" and key in keys for key, write in self.writes.items())
        return min(count + hidden, _RANGE_KEYS_MAX)

    def read_checks(self) -> list[Check]:
        versions = [Check.version(key, entry.version if entry else None) for key, entry in self.reads.items()]
        return versions + [Check.unchanged(page) for page, _ in self.pages]


def _apply(write: Write, old: bytes | None) -> bytes | None:
    operand = write._operand
    if isinstance(operand, bytes):
        return operand if write._op == "put" else (old or b"") + operand
    if operand is None:
        return None if write._op == "delete" else old
    try:
        number = None if old is None else int(old)
    except ValueError:
        # The commit will fail.
        return old
    if number is not None:
        operand = number + operand if write._op == "add" else max(number, operand)
    return str(operand).encode()


class TransactionWrites:
    """The part of a transaction that sends nothing: its conditions and writes take effect at the commit.

    A transaction sends one write for each key. A put or a delete replaces an earlier write, and additions add up.
    """

    def __init__(self) -> None:
        self._open_state: _State | None = _State()

    @property
    def _state(self) -> _State:
        if self._open_state is None:
            raise ClosedError("the transaction has already ended")
        return self._open_state

    def require(self, *conditions: Check | Guard) -> None:
        """Commits only if each `Check` holds, and each lock is held. Otherwise it raises `UnmetConditionError`.

        A condition reads nothing, so other writers cause no conflict while it holds.
        """
        for condition in conditions:
            check = condition if isinstance(condition, Check) else condition.guard
            if check not in self._state.conditions:
                self._state.conditions.append(check)

    def put(self, key: str, value: Value, *, ttl: Seconds | None = None, session: HasId | str | None = None) -> None:
        """Sets the key's value."""
        self._buffer(key, Write.put(key, value, ttl=ttl, session=session))

    def delete(self, key: str) -> None:
        """Deletes the key. It need not have a value."""
        self._buffer(key, Write.delete(key))

    def delete_range(self, keys: Range | str) -> None:
        """Deletes the up to 10,000 keys that the range has at the commit. Only a put can follow for one of them."""
        Write.delete_range(keys)
        state, keys = self._state, to_range(keys)
        state.writes = {key: write for key, write in state.writes.items() if key not in keys}
        state.deleted.append(keys)

    def add(self, key: str, amount: int = 1, *, ttl: Seconds | None = None, session: HasId | str | None = None) -> None:
        """Adds to the key's integer. It reads nothing, so it causes no conflict."""
        self._buffer(key, Write.add(key, amount, ttl=ttl, session=session))

    def set_if_greater(
        self, key: str, number: int, *, ttl: Seconds | None = None, session: HasId | str | None = None
    ) -> None:
        """Keeps the greater of `number` and the key's integer."""
        self._buffer(key, Write.set_if_greater(key, number, ttl=ttl, session=session))

    def append(
        self, key: str, suffix: Value, *, ttl: Seconds | None = None, session: HasId | str | None = None
    ) -> None:
        """Appends to the key's value."""
        self._buffer(key, Write.append(key, suffix, ttl=ttl, session=session))

    def set_ttl(self, key: str, ttl: Seconds) -> None:
        """Lets the key expire `ttl` after the commit. The commit fails if the key has no value."""
        self._buffer(key, Write.set_ttl(key, ttl))

    def persist(self, key: str) -> None:
        """Removes the key's expiry. The commit fails if the key has no value."""
        self._buffer(key, Write.persist(key))

    def rollback(self) -> None:
        """Ends the transaction without a write. Dropping it has the same effect."""
        self._open_state = None

    def _buffer(self, key: str, write: Write) -> None:
        state = self._state
        earlier = state.writes.get(key)
        if state.is_deleted(key) and write._op == "delete":
            state.writes.pop(key, None)
        elif write._op in ("put", "delete") or not (earlier or state.is_deleted(key)):
            state.writes[key] = write
        elif earlier and earlier._op == "add" and replace(earlier, _operand=write._operand) == write:
            assert isinstance(earlier._operand, int) and isinstance(write._operand, int)
            state.writes[key] = replace(write, _operand=check_integer(earlier._operand + write._operand))
        else:
            raise InvalidArgumentError(f"the transaction writes {key!r} already: combine both writes into one put")


class AsyncTransaction(TransactionWrites):
    """One attempt of a transaction. Nothing is locked while it runs.

    A read returns the transaction's own write, or else its earlier read, or else the server's value. The commit checks
    all reads, so successive reads are known to be of one moment only once it succeeds.
    """

    def __init__(self, client: AsyncWriter) -> None:
        super().__init__()
        self._client = client

    async def get(self, key: str) -> bytes | None:
        """Returns the key's value, or `None` if it has none."""
        return (await self.get_many([check_key(key)]))[0]

    async def get_many(self, keys: Iterable[str]) -> list[bytes | None]:
        """Returns the values in the order of the keys. Keys that were not read before are of one moment."""
        wanted, state = check_keys(keys), self._state
        unknown = [key for key in wanted if not state.is_known(key)]
        for key, entry in zip(unknown, await self._client.get_many(unknown), strict=True):
            # Of two concurrent reads the first one counts.
            if not self._state.was_read(key):
                state.reads[key] = entry
        return [state.value(key) for key in wanted]

    async def get_range(
        self, keys: Range | str, *, limit: int | None = None, reverse: bool = False
    ) -> dict[str, bytes]:
        """Returns the keys of a prefix or a range with their values, in byte order: up to 10,000, or the first `limit`.

        The commit conflicts if a key was created, changed or deleted in the part that was read.
        """
        rest, state = to_range(keys), self._state
        if (limit or 0) < 0:
            raise InvalidArgumentError("a limit is not negative")
        found: list[tuple[str, bytes]] = []
        while limit is None or len(found) < limit:
            size = None if limit is None else state.page_limit(rest, limit - len(found))
            page = (await self._client.commit(reads=[Read(rest, size, reverse)])).pages[0]
            visible = self._state.record(page, rest)
            found += reversed(visible) if reverse else visible
            if page.next is None or page.next not in rest:
                break
            rest = rest.following(page.next, reverse=reverse)
        return dict(found[:limit])

    async def commit(self, *, id: UUID | str | None = None) -> Committed:
        """Writes at one moment, if all reads are still current. Otherwise it raises `ConflictError`."""
        state = self._state
        self.rollback()
        reads = state.read_checks()
        writes = [*map(Write.delete_range, state.deleted), *state.writes.values()]
        if len(reads) <= 1 and not (writes or state.conditions or id):
            return Committed()
        # A request names the version of a key once.
        conditions = [check for check in state.conditions if check not in reads]
        for row in (check._row for check in conditions):
            if "version" in row and row.get("key") in state.reads:
                await self._client.commit(checks=reads)
                raise UnmetConditionError(f"{row['key']!r} lacks the required version; the write did not happen")
        try:
            return await self._client.commit(checks=reads + conditions, writes=writes, id=id)
        except UnmetConditionError:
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
        reads = self._open_state.read_checks() if self._open_state else []
        return len(reads) > 1 and await self._are_current(reads) is False


def _is_read(check: FailedCheck, state: _State) -> bool:
    if check.at is None:
        return check.key in state.reads
    name, _, index = check.at.rstrip("]").partition("[")
    return name == "checks" and int(index) < len(state.reads) + len(state.pages)


class Reruns:
    """Decides whether a transaction function runs again."""

    def __init__(self, retries: Retries, timeout: float) -> None:
        self._delays, self._deadline = retries.delays(), monotonic() + timeout

    async def after_function(self, transaction: AsyncTransaction, error: Exception) -> float | None:
        """Returns the delay before the next run. An exception may stem from reads of two moments."""
        if isinstance(error, Error) or not await transaction._may_have_mixed_moments():
            return None
        return self._next_delay()

    def after_commit(self, error: ConflictError) -> float | None:
        return None if isinstance(error, UnmetConditionError) else self._next_delay()

    def _next_delay(self) -> float | None:
        delay = next(self._delays, None)
        return delay if delay is not None and monotonic() + delay < self._deadline else None
