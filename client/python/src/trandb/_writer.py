"""Writes of one key, and transactions of one request."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from typing import TypeVar
from uuid import UUID

from ._arguments import (
    RANGE_KEYS_MAX,
    UNSET,
    HasId,
    Seconds,
    Unset,
    Value,
    check_flags,
    check_key,
    check_version,
    to_bytes,
    to_uuid,
)
from ._guards import guarded
from ._http import Request, Response, key_path, post_json
from ._ids import new_id
from ._json_values import to_json_value
from ._operations import Check, Read, Write, home_key, refuse_zero_bounds, to_body
from ._proxies import could_be_misrouted
from ._range import Range, to_range
from ._reader import PAGE_SIZE, AsyncReader
from ._results import Committed, Outcome, parse_committed, parse_outcome
from ._running import READ, WRITE, refuse_in_function
from ._sender import abort_request
from .errors import ConflictError, Error, InvalidArgumentError, RefusedError, UnavailableError, UnknownOutcomeError

T = TypeVar("T")

_OPERATIONS_MAX = 1024
_TRANSACTION_BYTES_MAX = 16 * 1024 * 1024
_TIMEOUT_MS_MAX = 60_000
_DELETION_PASSES_MAX = 10
_ROUTES = {"put": ("PUT", ""), "delete": ("DELETE", ""), "persist": ("DELETE", "/ttl")}


class AsyncWriter(AsyncReader):
    """The writes of a client."""

    def _internal(self) -> "AsyncWriter":
        """Returns a view for the client's own calls, which a transaction's function does not forbid."""
        return AsyncWriter(self._sender)

    async def put(
        self,
        key: str,
        value: Value,
        *,
        ttl: Seconds | None = None,
        session: HasId | str | None = None,
        keep_ttl: bool = False,
        if_version: str | Unset = UNSET,
        if_absent: bool = False,
        id: UUID | str | None = None,
    ) -> str:
        """Sets the key's value, and returns its new version.

        The key expires after `ttl`, or ends with `session`. A put without them removes both. If `if_version` or
        `if_absent` does not hold, the call raises `ConflictError`.

        With `keep_ttl` the key keeps its expiry, and `ttl` is for a key without an expiry. A key of a session then
        needs its `session`, or the put is refused.

        Like each write it happens once, however often the client has to send it. With an `id` of your own, a later call
        or another process can repeat the write for five minutes, or ask for its `outcome`.
        """
        write = Write.put(key, value, ttl=ttl, session=session, keep_ttl=keep_ttl)
        return await self._write(write, parse_put, id, if_version, if_absent)

    async def put_json(
        self,
        key: str,
        value: object,
        *,
        ttl: Seconds | None = None,
        session: HasId | str | None = None,
        keep_ttl: bool = False,
        if_version: str | Unset = UNSET,
        if_absent: bool = False,
        id: UUID | str | None = None,
    ) -> str:
        """Like `put`, with the value as compact JSON."""
        write = Write.put(key, to_json_value(value), ttl=ttl, session=session, keep_ttl=keep_ttl)
        return await self._write(write, parse_put, id, if_version, if_absent)

    async def put_many(
        self,
        values: Mapping[str, Value],
        *,
        ttl: Seconds | None = None,
        session: HasId | str | None = None,
        keep_ttl: bool = False,
        id: UUID | str | None = None,
    ) -> Mapping[str, str]:
        """Sets up to 1,024 keys with up to 16 MiB in one transaction. Returns the new version of each key."""
        rows = {check_key(key): to_bytes(value) for key, value in values.items()}
        size = sum(len(key.encode()) + len(value) for key, value in rows.items())
        if len(rows) > _OPERATIONS_MAX or size > _TRANSACTION_BYTES_MAX:
            raise InvalidArgumentError(
                f"a transaction has at most {_OPERATIONS_MAX} keys and {_TRANSACTION_BYTES_MAX} bytes, "
                f"not {len(rows)} and {size}: put them in several calls"
            )
        writes = [Write.put(key, value, ttl=ttl, session=session, keep_ttl=keep_ttl) for key, value in rows.items()]
        return (await self.commit(writes=writes, id=id)).versions

    async def delete(self, key: str, *, if_version: str | Unset = UNSET, id: UUID | str | None = None) -> None:
        """Deletes the key. It need not have a value, unless `if_version` is given."""
        await self._write(Write.delete(key), lambda response: response.expect(204), id, if_version)

    async def delete_if_exists(self, key: str, *, id: UUID | str | None = None) -> bool:
        """Deletes the key, and returns whether it had a value. A repeat under the same `id` returns the same."""
        try:
            await self.commit(checks=[Check.exists(key)], writes=[Write.delete(key)], id=id)
        except ConflictError as error:
            # Without a failed check, the caller may have aborted its own id.
            if id is not None and not error.failed:
                raise
            return False
        return True

    async def add(
        self,
        key: str,
        amount: int = 1,
        *,
        ttl: Seconds | None = None,
        session: HasId | str | None = None,
        id: UUID | str | None = None,
    ) -> int:
        """Adds to the key's integer, and returns the sum. A key without a value counts as 0.

        An update keeps the key's expiry. `ttl` sets one if there is none.
        """
        return await self._update_integer(Write.add(key, amount, ttl=ttl, session=session), id)

    async def set_if_greater(
        self,
        key: str,
        number: int,
        *,
        ttl: Seconds | None = None,
        session: HasId | str | None = None,
        id: UUID | str | None = None,
    ) -> int:
        """Keeps the greater of `number` and the key's integer, and returns it."""
        return await self._update_integer(Write.set_if_greater(key, number, ttl=ttl, session=session), id)

    async def append(
        self,
        key: str,
        suffix: Value,
        *,
        ttl: Seconds | None = None,
        session: HasId | str | None = None,
        id: UUID | str | None = None,
    ) -> bytes | None:
        """Appends to the key's value, and returns the new value.

        Returns `None` if the first response was lost, and the server kept no copy of the value.
        """
        result = await self._write(Write.append(key, suffix, ttl=ttl, session=session), _parse_new_value, id)
        return await self._read_version(key, result.version) if isinstance(result, _MaybeCut) else result

    async def set_ttl(
        self, key: str, ttl: Seconds, *, if_version: str | Unset = UNSET, id: UUID | str | None = None
    ) -> bool:
        """Lets the key expire `ttl` from now. Returns `False` if it has no value."""
        return await self._write(Write.set_ttl(key, ttl), parse_has_value, id, if_version)

    async def persist(self, key: str, *, if_version: str | Unset = UNSET, id: UUID | str | None = None) -> bool:
        """Removes the key's expiry. Returns `False` if it has no value."""
        return await self._write(Write.persist(key), parse_has_value, id, if_version)

    async def _update_integer(self, write: Write, id: UUID | str | None) -> int:
        result, key = await self._write(write, _parse_integer, id), str(write._target)
        if not isinstance(result, _MaybeCut):
            return result
        if value := await self._read_version(key, result.version):
            return int(value)
        raise UnknownOutcomeError(
            f"the write of {key!r} has committed, so do not repeat it. Its result is lost, "
            "because a proxy has sent it without a length",
            id=None if id is None else to_uuid(id),
        )

    async def _read_version(self, key: str, version: str) -> bytes | None:
        """Returns the value of a committed update, if the key still has it. An error would deny that commit."""
        with suppress(Error):
            if (entry := await self.get(key)) and entry.version == version:
                return entry.value
        return None

    async def _write(
        self,
        write: Write,
        parse: Callable[[Response], T],
        id: UUID | str | None,
        if_version: str | Unset = UNSET,
        if_absent: bool = False,
    ) -> T:
        request = key_request(write, if_version, if_absent)
        refuse_in_function(self, WRITE)
        may_conflict = bool(id or if_version is not UNSET or if_absent or write._session)
        used = None if id is None else to_uuid(id)
        async with guarded(self._sender, request):
            with _lost_refusals(may_conflict):
                return await self._sender.write(request, parse, str(write._target), used)

    async def delete_range(self, keys: Range | str, *, all: bool = False) -> int:
        """Deletes the keys of a prefix or a range, and returns their number. Only with `all` may that be all keys.

        When the call returns, the whole range was empty at some moment. Up to 10,000 keys go in one transaction.
        Of a larger range each 1,000 keys are one transaction. An error then concerns only its transaction, and another
        call deletes the rest. If writers keep the range that large for ten passes, it raises `UnavailableError`.
        """
        check_flags(all=all)
        refuse_in_function(self, WRITE)
        whole, deleted = to_range(keys), 0
        if whole == Range() and not all:
            raise InvalidArgumentError("an empty prefix selects all keys: pass all=True to delete them")
        # The server wants a bound, and this is the least key.
        whole = Range(start="\0") if whole == Range() else whole
        for _ in range(_DELETION_PASSES_MAX):
            # Only a deletion of the whole range ends the call, since a key may have moved behind a pass.
            if (count := await self.count(whole, consistent=False)) <= RANGE_KEYS_MAX:
                try:
                    return deleted + await self._delete_at_once(whole, count)
                except RefusedError as error:
                    if error.code != "transaction_too_large":
                        raise
            deleted += await self._delete_pages(whole, count // PAGE_SIZE + 1)
        raise UnavailableError(
            f"writers fill the range faster than it is deleted: {deleted} keys are gone, but it never became empty; "
            "stop the writers, and call again"
        )

    async def _delete_pages(self, rest: Range, pages_max: int) -> int:
        deleted = 0
        for _ in range(pages_max):
            if (page := await self.key_page(rest, consistent=False)).keys:
                deleted += await self._delete_at_once(replace(rest, last=page.keys[-1].key), len(page.keys))
            if page.next is None:
                break
            rest = rest.following(page.next)
        return deleted

    async def _delete_at_once(self, keys: Range, expected_count: int) -> int:
        committed = await self.commit(writes=[Write.delete_range(keys)])
        return expected_count if committed.results_omitted else committed.deleted[0]

    async def commit(
        self,
        *,
        checks: Iterable[Check] = (),
        reads: Iterable[str | Range | Read] = (),
        writes: Iterable[Write] = (),
        id: UUID | str | None = None,
    ) -> Committed:
        """Checks, reads and writes at one moment, in one request. Raises `ConflictError` if a check fails.

        A `str` in `reads` is a key. Checks and reads see the data before the writes. So a check for at least 0 beside a
        subtraction from its key raises `InvalidArgumentError`.
        """
        if isinstance(reads, str):
            raise TypeError("reads must be a list of keys or ranges, not one str")
        checks, writes = list(checks), list(writes)
        refuse_in_function(self, WRITE if writes else READ)
        refuse_zero_bounds(checks, writes)
        return await self._commit(checks, list(reads), writes, id)

    async def _commit(
        self,
        checks: Sequence[Check],
        reads: Sequence[str | Range | Read],
        writes: Sequence[Write],
        id: UUID | str | None,
    ) -> Committed:
        body = to_body(checks, reads, writes)
        if not any(body.values()):
            return Committed()
        settings = self._sender.settings
        # The server gives up before the attempt does, so that its response arrives.
        timeout_ms = min(max(1, round(900 * settings.attempt_timeout)), _TIMEOUT_MS_MAX)
        request = post_json("/transactions", body | {"timeout_ms": timeout_ms}, home_key(body))
        used = None if id is None else to_uuid(id)
        if used is None and writes and settings.write_ids:
            used = new_id()

        def parse(response: Response) -> Committed:
            return parse_committed(response.json(), used, len(body["reads"]))

        if not (used or writes):
            return await self._sender.send(request, parse)
        may_conflict = bool(id or body["checks"] or any("session" in row for row in body["writes"]))
        async with guarded(self._sender, request) if writes else nullcontext():
            with _lost_refusals(may_conflict):
                if used:
                    return await self._sender.write_as(request, parse, used, request.key if id is None else None)
                return await self._sender.write(request, parse, request.key, None)

    async def outcome(self, id: UUID | str) -> Outcome | None:
        """Returns the outcome of the write with this id. After `None` its request may still arrive."""

        def parse(response: Response) -> Outcome | None:
            return None if response.has_code("transaction_not_found") else parse_outcome(response.json())

        outcome = await self._sender.send(Request("GET", f"/transactions/{to_uuid(id)}"), parse)
        self._sender.check_outcome(to_uuid(id), outcome)
        return outcome

    async def abort(self, id: UUID | str) -> Outcome:
        """Makes sure that the write with this id never happens, unless it has. Returns its final outcome.

        The server keeps an outcome for ten minutes. The client that has sent the write raises `UnknownOutcomeError`
        after that. Another client does not know its age, and returns `not_committed`.
        """
        used = to_uuid(id)
        outcome = await self._sender.send(abort_request(used), lambda response: parse_outcome(response.json()), used)
        self._sender.check_outcome(used, outcome)
        return outcome


@contextmanager
def _lost_refusals(may_conflict: bool) -> Iterator[None]:
    """The server answers each further copy of a refused write with a conflict. Only a new id gets the cause again."""
    try:
        yield
    except ConflictError as error:
        if may_conflict:
            raise
        message = "the server's refusal was lost; the write did not happen and may be retried"
        raise UnavailableError(message, id=error.id) from error


def key_request(write: Write, if_version: str | Unset = UNSET, if_absent: bool = False) -> Request:
    check_flags(if_absent=if_absent)
    if if_version is None:
        raise InvalidArgumentError(
            "if_version=None is ambiguous: put with if_absent=True if the key must have no value, or leave it out"
        )
    if if_absent and if_version is not UNSET:
        raise InvalidArgumentError("if_version and if_absent exclude each other")
    headers = {
        "If-Match": None if isinstance(if_version, Unset) else f'"{check_version(if_version)}"',
        "If-None-Match": "*" if if_absent else None,
        "TTL": None if write._ttl is None else str(write._ttl),
        "Trandb-Session": write._session,
    }
    method, action = _ROUTES.get(write._op, ("POST", f"/{write._op}"))
    body = str(write._operand).encode() if isinstance(write._operand, int) else write._operand or b""
    given = {name: value for name, value in headers.items() if value}
    key = str(write._target)
    query = "?keep_ttl=true" if write._keeps_ttl else ""
    target = key_path(key) + action + query
    return Request(method, target, body, given, key=key, needs_exact_path=could_be_misrouted(key))


def parse_put(response: Response) -> str:
    response.expect(200)
    return response.version()


def parse_has_value(response: Response) -> bool:
    if response.has_code("key_not_found"):
        return False
    response.expect(204)
    return True


@dataclass(frozen=True, slots=True)
class _MaybeCut:
    """The result of a committed update, whose value may have arrived in part."""

    version: str


def _parse_new_value(response: Response) -> bytes | _MaybeCut | None:
    response.expect(200, 204)
    version = response.version()
    if response.status == 204:
        return None
    return _MaybeCut(version) if response.may_be_cut else response.body


def _parse_integer(response: Response) -> int | _MaybeCut:
    value = _parse_new_value(response)
    return value if isinstance(value, _MaybeCut) else int(value or b"")
