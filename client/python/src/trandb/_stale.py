"""Stale reads: a node answers from its own replica, even without a majority."""

import math
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, replace
from typing import Any, Generic, TypeVar

from ._arguments import Seconds, to_seconds
from ._http import Request, Response
from ._range import Range
from ._reader import PAGE_SIZE, AsyncReader
from ._results import Entry, FolderPage, KeyInfo, KeyPage, Page
from ._scan import Fetched, Query, Scan
from ._sender import Sender
from .errors import InvalidArgumentError

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)

_AGE_MS_MAX = 2**53 - 1


@dataclass(frozen=True, kw_only=True)
class Stale(Generic[T_co]):
    """The result of a stale read."""

    value: T_co
    """The result that the client's method of the same name returns."""
    age: float | None
    """The seconds since the replica was last known to be current, or `None` if that is unknown."""


class _StaleCall(AsyncReader):
    """The reader of one call. It marks each request as stale, and records the largest age of the responses."""

    _IS_STALE = True

    def __init__(self, sender: Sender, query: str) -> None:
        super().__init__(sender)
        self._query = query
        self.age: float | None = 0.0

    async def _send(self, request: Request, parse: Callable[[Response], T]) -> T:
        target = request.target + ("&" if "?" in request.target else "?") + self._query
        request = replace(request, target=target, is_stale=True)
        value, age = await self._sender.send(request, lambda response: (parse(response), _parse_age(response)))
        self.age = None if age is None or self.age is None else max(age, self.age)
        return value


class AsyncStaleReader:
    """A read-only view of the nodes' own replicas. Each read returns the client's usual result with its age.

    Keys of different shards may be of different moments. A later read may reach another node, and return older data.
    """

    def __init__(self, sender: Sender, max_age: Seconds | None) -> None:
        self._sender = sender
        self._query = "stale=true" if max_age is None else f"stale=true&max_age_ms={_to_age_ms(max_age)}"

    async def get(self, key: str) -> Stale[Entry | None]:
        """Reads the key's value, version and time to live. A key without a value has an age too."""
        return await self._read(lambda call: call.get(key))

    async def get_value(self, key: str) -> Stale[bytes | None]:
        """Reads the key's value."""
        return await self._read(lambda call: call.get_value(key))

    async def get_json(self, key: str) -> Stale[Any]:
        """Reads the key's value as `Entry.json` does."""
        return await self._read(lambda call: call.get_json(key))

    async def stat(self, key: str) -> Stale[KeyInfo | None]:
        """Like `get`, with the size of the value in place of its bytes."""
        return await self._read(lambda call: call.stat(key))

    async def get_many(self, keys: Iterable[str]) -> Stale[list[Entry | None]]:
        """Reads any number of keys, in their order. If that takes several requests, it reports the largest age."""
        return await self._read(lambda call: call.get_many(keys))

    def keys(
        self,
        keys: Range | str = "",
        *,
        after: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
        page_size: int = PAGE_SIZE,
    ) -> Scan[Stale[KeyInfo]]:
        """Iterates over the keys of a prefix or a range, in byte order. Each key has the age of its page."""

        async def fetch(rest: Range, size: int, _: Query) -> Fetched[Stale[KeyInfo]]:
            page = await self.key_page(rest, limit=size, reverse=reverse)
            return [Stale(value=info, age=page.age) for info in page.value.keys], page.value.next, None

        return Scan(self._sender, fetch, keys, after, reverse, limit, page_size)

    def entries(
        self,
        keys: Range | str = "",
        *,
        after: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
        page_size: int = PAGE_SIZE,
    ) -> Scan[Stale[Entry]]:
        """Like `keys`, with the values."""

        async def fetch(rest: Range, size: int, _: Query) -> Fetched[Stale[Entry]]:
            page = await self.page(rest, limit=size, reverse=reverse)
            return [Stale(value=entry, age=page.age) for entry in page.value.entries], page.value.next, None

        return Scan(self._sender, fetch, keys, after, reverse, limit, page_size)

    async def key_page(
        self, keys: Range | str = "", *, limit: int = PAGE_SIZE, reverse: bool = False
    ) -> Stale[KeyPage]:
        """Reads the first `limit` keys, up to 1,000."""
        return await self._read(lambda call: call.key_page(keys, limit=limit, reverse=reverse))

    async def folder_page(
        self,
        prefix: str,
        delimiter: str | Iterable[str],
        *,
        after: str | None = None,
        limit: int = PAGE_SIZE,
        reverse: bool = False,
    ) -> Stale[FolderPage]:
        """Like `key_page`, but keys with a delimiter after the prefix are grouped into folders, as in S3."""
        return await self._read(
            lambda call: call.folder_page(prefix, delimiter, after=after, limit=limit, reverse=reverse)
        )

    async def page(self, keys: Range | str = "", *, limit: int = PAGE_SIZE, reverse: bool = False) -> Stale[Page]:
        """Reads up to `limit` keys with their values. Only `next` tells whether more follow."""
        return await self._read(lambda call: call.page(keys, limit=limit, reverse=reverse))

    async def count(self, keys: Range | str = "") -> Stale[int]:
        """Counts the keys of a prefix or a range."""
        return await self._read(lambda call: call.count(keys))

    async def _read(self, read: Callable[[AsyncReader], Awaitable[T]]) -> Stale[T]:
        call = _StaleCall(self._sender, self._query)
        value = await read(call)
        return Stale(value=value, age=call.age)


def _to_age_ms(max_age: Seconds) -> int:
    """Rounds down to whole milliseconds."""
    seconds = to_seconds(max_age)
    if not 0 <= seconds < math.inf:
        raise InvalidArgumentError(f"max_age must be finite and at least 0, not {seconds}")
    return math.floor(min(1000 * seconds, _AGE_MS_MAX))


def _parse_age(response: Response) -> float | None:
    """The age is also unknown if a proxy has dropped the header."""
    header = response.headers.get("trandb-stale", "")
    return int(header) / 1000 if header.isdecimal() else None
