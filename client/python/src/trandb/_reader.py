"""Reads of keys and ranges, from the present or from a snapshot."""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar
from urllib.parse import quote

from ._arguments import check_flags, check_key, check_prefix, to_hex_id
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
from ._running import IN_WORKER, READ, refuse_in_function
from ._scan import Fetched, Query, Scan
from ._sender import Sender
from .errors import InvalidArgumentError

T = TypeVar("T")

_DELIMITERS_MAX = 8
PAGE_SIZE = 1000
# Many proxies refuse a target of more than 8 KiB.
_QUERY_BYTES_MAX = 7 * 1024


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
        consistent: bool = True,
    ) -> Scan[KeyInfo]:
        """Iterates over the keys of a prefix or a range, in byte order. All keys are of one moment.

        A loop over several pages keeps a snapshot until its last page, or until the iterator is closed or dropped.
        If that snapshot is lost, the loop raises `SnapshotGoneError`. `consistent=False` needs no snapshot, and only
        promises that a key which exists all the time comes exactly once.

        `after` continues an earlier iteration behind its last key, also with `reverse`.
        """
        options = {"reverse": reverse, **self._consistency(consistent)}
        fetch = partial(self._fetch, "/keys", lambda body: parse_key_page(body).keys, options)
        return Scan(self._sender, fetch, keys, after, reverse, limit, page_size, may_hold=self._may_hold(consistent))

    def entries(
        self,
        keys: Range | str = "",
        *,
        after: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
        page_size: int = PAGE_SIZE,
        consistent: bool = True,
    ) -> Scan[Entry]:
        """Like `keys`, with the values. With `consistent=False` each page is of its own moment."""
        fetch = partial(self._fetch, "/values", lambda body: parse_page(body).entries, {"reverse": reverse})
        return Scan(self._sender, fetch, keys, after, reverse, limit, page_size, may_hold=self._may_hold(consistent))

    async def _fetch(
        self,
        path: str,
        parse_rows: Callable[[Json], Sequence[T]],
        options: Query,
        keys: Range,
        size: int,
        moment: Query,
    ) -> Fetched[T]:
        def parse(response: Response) -> Fetched[T]:
            body = _range_body(response, keys)
            is_held = "hold" in moment and body["next"] is not None
            return parse_rows(body), body["next"], to_hex_id(body["snapshot"]) if is_held else None

        request = self._range_request(path, keys, limit=size, **options, **moment)
        # Each copy would open a snapshot.
        return await self._send(replace(request, is_hedged=False) if "hold" in moment else request, parse)

    def _may_hold(self, consistent: bool) -> bool:
        check_flags(consistent=consistent)
        return consistent and not self._snapshot

    def _consistency(self, consistent: bool) -> Query:
        check_flags(consistent=consistent)
        return {} if consistent or self._snapshot else {"consistent": "false"}

    async def key_page(
        self, keys: Range | str = "", *, limit: int = PAGE_SIZE, reverse: bool = False, consistent: bool = True
    ) -> KeyPage:
        """Returns the first `limit` keys, up to 1,000. They are of one moment, unless `consistent` is false."""
        request = self._range_request("/keys", keys, limit=limit, reverse=reverse, **self._consistency(consistent))
        return await self._send(request, lambda response: parse_key_page(_range_body(response, keys)))

    async def folder_page(
        self,
        prefix: str,
        delimiter: str | Iterable[str],
        *,
        after: str | None = None,
        limit: int = PAGE_SIZE,
        reverse: bool = False,
        consistent: bool = True,
    ) -> FolderPage:
        """Like `key_page`, but keys with a delimiter after the prefix are grouped into folders, as in S3.

        There are one to eight delimiters. A folder counts as one key, and costs as much.
        """
        delimiters = [check_prefix(text) for text in ([delimiter] if isinstance(delimiter, str) else delimiter)]
        if not (1 <= len(delimiters) <= _DELIMITERS_MAX and all(delimiters)):
            raise InvalidArgumentError(f"a listing takes 1 to {_DELIMITERS_MAX} delimiters that are not empty")
        bounds = {"prefix": check_prefix(prefix), "after": None if after is None else check_key(after)}
        options = {"limit": limit, "reverse": reverse, **self._consistency(consistent)}
        request = self._request(
            "/keys", [*bounds.items(), *options.items(), *(("delimiter", text) for text in delimiters)], prefix
        )
        return await self._send(request, lambda response: parse_folder_page(_range_body(response, prefix)))

    async def page(self, keys: Range | str = "", *, limit: int = PAGE_SIZE, reverse: bool = False) -> Page:
        """Returns up to `limit` keys with their values, at one moment. Only `next` tells whether more follow."""
        request = self._range_request("/values", keys, limit=limit, reverse=reverse)
        return await self._send(request, lambda response: parse_page(_range_body(response, keys)))

    async def count(self, keys: Range | str = "", *, consistent: bool = True) -> int:
        """Counts the keys of a prefix or a range. The count is of one moment, unless `consistent` is false."""
        request = self._range_request("/count", keys, **self._consistency(consistent))
        return await self._send(request, lambda response: int(_range_body(response, keys)["count"]))

    def _send(self, request: Request, parse: Callable[[Response], T]) -> Awaitable[T]:
        # A transaction cannot count, and a job has no code outside of its transaction.
        if not (IN_WORKER.get() and request.target.startswith("/count")):
            refuse_in_function(self, READ)
        return self._sender.send(request, parse)

    def _key_request(self, method: str, key: str, needs_exact_path: bool) -> Request:
        query = f"?snapshot={self._snapshot}" if self._snapshot else ""
        return Request(method, key_path(key) + query, key=key, needs_exact_path=needs_exact_path)

    def _request(self, path: str, parameters: Iterable[tuple[str, object]], key: str) -> Request:
        return Request("GET", with_query(path, [*parameters, ("snapshot", self._snapshot)]), key=key)

    def _range_request(self, path: str, keys: Range | str, **options: object) -> Request:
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
