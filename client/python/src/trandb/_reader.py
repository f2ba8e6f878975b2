"""Reads of keys and ranges, from the present or from a snapshot."""

import math
import os
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Any, Generic, TypeVar
from urllib.parse import quote

from ._arguments import check_flags, check_key, check_prefix
from ._http import Failure, Request, Response, key_path, post_json, with_query
from ._operations import to_body
from ._proxies import could_be_misrouted
from ._range import Range, to_fields, to_range
from ._results import (
    Entry,
    FolderPage,
    Json,
    KeyInfo,
    KeyPage,
    Page,
    parse_folder_page,
    parse_key_page,
    parse_optional_entry,
    parse_page,
)
from ._sender import Sender
from ._sharing import Slots
from .errors import InvalidArgumentError

T = TypeVar("T")

_DELIMITERS_MAX = 8
PAGE_SIZE = 1000
# Many proxies refuse a target of more than 8 KiB.
_QUERY_BYTES_MAX = 7 * 1024


class Scan(Generic[T]):
    """The rows of a range, for `async for`. It fetches one page at a time, and can go on after an error.

    If several readers share it, each row goes to one of them.
    """

    def __init__(
        self,
        sender: Sender,
        fetch: Callable[[Range, int], Awaitable[tuple[Sequence[T], str | None]]],
        keys: Range | str,
        after: str | None,
        reverse: bool,
        limit: int | None,
        page_size: int,
    ) -> None:
        check_flags(reverse=reverse)
        if page_size < 1 or (limit or 0) < 0:
            raise InvalidArgumentError("a page has at least one key, and a limit is not negative")
        self._fetch, self._reverse, self._left, self._page_size = fetch, reverse, limit, page_size
        self._rest: Range | None = to_range(keys)
        if after is not None and check_prefix(after, "a key"):
            self._rest = to_range(keys).following(check_key(after), reverse=reverse)
        self._rows: deque[T] = deque()
        self._sender = sender
        self._fetchers: dict[int, Slots] = {}
        """By process, since a child must not wait for a thread of its parent."""

    def _take(self) -> T | None:
        """Returns a row that was already fetched."""
        try:
            return self._rows.popleft()
        except IndexError:
            return None

    async def _fetch_and_take(self) -> T | None:
        """Returns `None` at the end. One reader fetches at a time, and the next one takes over if it fails."""
        fetchers, ticket = self._fetchers.setdefault(os.getpid(), Slots(self._sender.runtime, 1)), object()
        try:
            await fetchers.take(ticket, math.inf)
            while (row := self._take()) is None and self._rest is not None and self._left != 0:
                rows, last = await self._fetch(self._rest, min(self._page_size, self._left or self._page_size))
                rest = None if last is None else self._rest.following(last, reverse=self._reverse)
                left = None if self._left is None else max(0, self._left - len(rows))
                # In one step, so that an interrupt neither repeats nor skips the page.
                self._rows, self._rest, self._left = deque(rows), rest, left
            return row
        finally:
            fetchers.leave(ticket)

    def __aiter__(self) -> "Scan[T]":
        return self

    async def __anext__(self) -> T:
        if (row := self._take() or await self._fetch_and_take()) is None:
            raise StopAsyncIteration
        return row


class AsyncReader:
    """The reads that a client and a snapshot share."""

    _IS_STALE = False

    def __init__(self, sender: Sender, snapshot: str | None = None) -> None:
        self._sender, self._snapshot = sender, snapshot

    async def get(self, key: str) -> Entry | None:
        """Returns the key's value, version and time to live, or `None` if it has no value."""
        key = check_key(key)

        def parse(response: Response) -> tuple[Entry | None, bool]:
            if response.has_code("key_not_found"):
                return None, False
            response.expect(200)
            entry = Entry(key=key, value=response.body, version=response.version(), ttl=response.ttl())
            return entry, response.may_be_cut

        entry, may_be_cut = await self._send(self._key_request("GET", key, could_be_misrouted(key)), parse)
        if not may_be_cut:
            return entry
        # A proxy has hidden the end of the value. A page is JSON, in which a cut shows.
        page = await self.page(key, limit=1)
        return next((entry for entry in page.entries if entry.key == key), None)

    async def get_value(self, key: str) -> bytes | None:
        """Returns the key's value, or `None` if it has none."""
        entry = await self.get(key)
        return entry.value if entry else None

    async def get_json(self, key: str) -> Any:
        """Returns the key's value as `Entry.json` does, or `None` if it has none."""
        entry = await self.get(key)
        return entry.json() if entry else None

    async def stat(self, key: str) -> KeyInfo | None:
        """Like `get`, with the size of the value in place of its bytes."""
        key = check_key(key)

        def parse(response: Response) -> KeyInfo | bool:
            if response.status == 200 and "content-length" in response.headers:
                size = int(response.headers["content-length"])
                return KeyInfo(key=key, version=response.version(), size=size, ttl=response.ttl())
            if response.failure().is_transient:
                message = f"the server is unavailable ({response.status})"
                raise Failure(message, is_open=False, is_transient=True, retry_after=response.failure().retry_after)
            return response.status == 404 and "problem+json" in response.headers.get("content-type", "")

        # Without a body, a missing route looks like a missing key.
        found = await self._send(self._key_request("HEAD", key, "/" in key), parse)
        if isinstance(found, KeyInfo):
            return found
        # Only GET tells the cause of a refusal, or a size that a proxy has dropped.
        entry = None if found else await self.get(key)
        return KeyInfo(key=key, version=entry.version, size=len(entry.value), ttl=entry.ttl) if entry else None

    async def get_many(self, keys: Iterable[str]) -> list[Entry | None]:
        """Returns the keys in their order, at one moment. Outside a snapshot there are at most 1,024."""
        wanted = check_keys(keys)
        distinct = list(dict.fromkeys(wanted))
        found: dict[str, Entry | None] = {}
        if self._snapshot or self._IS_STALE:
            for batch in _batches(distinct):
                found |= await self._read_rows(
                    self._request("/values", [("key", key) for key in batch], batch[0]), "values", batch
                )
        elif len(distinct) == 1:
            found[distinct[0]] = await self.get(distinct[0])
        elif distinct:
            request = post_json("/transactions", to_body((), distinct, ()), distinct[0])
            found = await self._read_rows(request, "reads", distinct)
        return [found[key] for key in wanted]

    async def _read_rows(self, request: Request, name: str, keys: list[str]) -> dict[str, Entry | None]:
        def parse(response: Response) -> dict[str, Entry | None]:
            rows = {row["key"]: parse_optional_entry(row) for row in response.json()[name]}
            return {key: rows[key] for key in keys}

        return await self._send(request, parse)

    def keys(
        self,
        keys: Range | str = "",
        *,
        after: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
        page_size: int = PAGE_SIZE,
    ) -> Scan[KeyInfo]:
        """Iterates over the keys of a prefix or a range, in byte order.

        `after` continues an earlier iteration behind its last key, also with `reverse`.
        Outside a snapshot the keys are not of one moment. A key that exists all the time comes exactly once.
        """

        async def fetch(rest: Range, size: int) -> tuple[Sequence[KeyInfo], str | None]:
            page = await self.key_page(rest, limit=size, reverse=reverse)
            return page.keys, page.next

        return Scan(self._sender, fetch, keys, after, reverse, limit, page_size)

    def entries(
        self,
        keys: Range | str = "",
        *,
        after: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
        page_size: int = PAGE_SIZE,
    ) -> Scan[Entry]:
        """Like `keys`, with the values. Outside a snapshot two pages are two moments."""

        async def fetch(rest: Range, size: int) -> tuple[Sequence[Entry], str | None]:
            page = await self.page(rest, limit=size, reverse=reverse)
            return page.entries, page.next

        return Scan(self._sender, fetch, keys, after, reverse, limit, page_size)

    async def key_page(
        self, keys: Range | str = "", *, limit: int = PAGE_SIZE, reverse: bool = False, consistent: bool = False
    ) -> KeyPage:
        """Returns the first `limit` keys, up to 1,000. With `consistent` they are of one moment."""
        request = self._range_request("/keys", keys, limit=limit, reverse=reverse, consistent=consistent)
        return await self._send(request, lambda response: parse_key_page(_range_body(response, keys)))

    async def folder_page(
        self,
        prefix: str,
        delimiter: str | Iterable[str],
        *,
        after: str | None = None,
        limit: int = PAGE_SIZE,
        reverse: bool = False,
        consistent: bool = False,
    ) -> FolderPage:
        """Like `key_page`, but keys with a delimiter after the prefix are grouped into folders, as in S3.

        There are one to eight delimiters. A folder counts as one key, and costs as much.
        """
        delimiters = [check_prefix(text) for text in ([delimiter] if isinstance(delimiter, str) else delimiter)]
        if not (1 <= len(delimiters) <= _DELIMITERS_MAX and all(delimiters)):
            raise InvalidArgumentError(f"a listing takes 1 to {_DELIMITERS_MAX} delimiters that are not empty")
        bounds = {"prefix": check_prefix(prefix), "after": None if after is None else check_key(after)}
        options = {"limit": limit, "reverse": reverse, "consistent": consistent}
        request = self._request(
            "/keys", [*bounds.items(), *options.items(), *(("delimiter", text) for text in delimiters)], prefix
        )
        return await self._send(request, lambda response: parse_folder_page(_range_body(response, prefix)))

    async def page(self, keys: Range | str = "", *, limit: int = PAGE_SIZE, reverse: bool = False) -> Page:
        """Returns up to `limit` keys with their values, at one moment. Only `next` tells whether more follow."""
        request = self._range_request("/values", keys, limit=limit, reverse=reverse)
        return await self._send(request, lambda response: parse_page(_range_body(response, keys)))

    async def count(self, keys: Range | str = "", *, consistent: bool = False) -> int:
        """Counts the keys of a prefix or a range. With `consistent` the count is of one moment."""
        request = self._range_request("/count", keys, consistent=consistent)
        return await self._send(request, lambda response: int(_range_body(response, keys)["count"]))

    def _send(self, request: Request, parse: Callable[[Response], T]) -> Awaitable[T]:
        return self._sender.send(request, parse)

    def _key_request(self, method: str, key: str, needs_exact_path: bool) -> Request:
        query = f"?snapshot={self._snapshot}" if self._snapshot else ""
        return Request(method, key_path(key) + query, key=key, needs_exact_path=needs_exact_path)

    def _request(self, path: str, parameters: Iterable[tuple[str, object]], key: str) -> Request:
        return Request("GET", with_query(path, [*parameters, ("snapshot", self._snapshot)]), key=key)

    def _range_request(self, path: str, keys: Range | str, **options: int) -> Request:
        fields = to_fields(to_range(keys))
        # Without a prefix a range has that of its snapshot.
        if self._snapshot and not fields["prefix"] and path != "/values":
            del fields["prefix"]
        return self._request(path, [*fields.items(), *options.items()], fields.get("prefix", ""))


def check_keys(keys: Iterable[str]) -> list[str]:
    if isinstance(keys, str):
        raise TypeError("keys must be a list of keys, not one str")
    return [check_key(key) for key in keys]


def _range_body(response: Response, keys: Range | str) -> Json:
    body = response.json()
    if body.get("consistent") is False:
        raise Failure("the server could not read the range at one moment", is_open=False, is_transient=True)
    # The pages of a range must lead to its end.
    if body.get("next") is not None and body["next"] not in to_range(keys):
        raise ValueError("its next page lies outside of the range")
    return body


def _batches(keys: list[str]) -> Iterator[list[str]]:
    batch: list[str] = []
    size = 0
    for key in keys:
        more = len("&key=") + len(quote(key, safe=""))
        if size + more > _QUERY_BYTES_MAX or len(batch) == PAGE_SIZE:
            yield batch
            batch, size = [], 0
        batch.append(key)
        size += more
    if batch:
        yield batch
