"""Loops over the pages of a range."""

import math
import os
import weakref
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Generic, TypeAlias, TypeVar

from ._arguments import check_flags, check_key, check_prefix
from ._clock import now
from ._hold import HOLD_SECONDS, Hold
from ._range import Range, to_range
from ._resource import Resource
from ._sender import Sender
from ._sharing import Slots
from .errors import InvalidArgumentError, SnapshotGoneError

T = TypeVar("T")

Query: TypeAlias = Mapping[str, object]
Fetched: TypeAlias = tuple[Sequence[T], str | None, str | None]
"""The rows of a page, its `next`, and the snapshot that `hold` has opened."""


class Scan(Resource, Generic[T]):
    """The rows of a range, for `async for`. It fetches one page at a time, and can go on right after an error.

    If several readers share it, each row goes to one of them. `close` or the end of a `with` block ends it early.
    """

    def __init__(
        self,
        sender: Sender,
        fetch: Callable[[Range, int, Query], Awaitable[Fetched[T]]],
        keys: Range | str,
        after: str | None,
        reverse: bool,
        limit: int | None,
        page_size: int,
        *,
        may_hold: bool = False,
    ) -> None:
        check_flags(reverse=reverse)
        if page_size < 1 or (limit or 0) < 0:
            raise InvalidArgumentError("a page has at least one key, and a limit is not negative")
        self._fetch, self._reverse, self._left, self._page_size = fetch, reverse, limit, page_size
        self._rest: Range | None = to_range(keys)
        if after is not None and check_prefix(after, "a key"):
            self._rest = to_range(keys).following(check_key(after), reverse=reverse)
        self._rows: deque[T] = deque()
        self._sender, self._may_hold = sender, may_hold
        self._hold: Hold | None = None
        self._is_closed = False
        self._fetchers: dict[int, Slots] = {}
        """By process, since a child must not wait for a thread of its parent."""

    async def close(self) -> None:
        """Ends the iteration for all readers, and frees its snapshot."""
        self._is_closed = True
        if self._hold:
            self._hold.end()

    @property
    def _has_pages(self) -> bool:
        return self._rest is not None and self._left != 0 and not self._is_closed

    def _take(self) -> T | None:
        """Returns a row that was already fetched."""
        try:
            return None if self._is_closed else self._rows.popleft()
        except IndexError:
            return None

    async def _fetch_and_take(self) -> T | None:
        """Returns `None` at the end. One reader fetches at a time, and the next one takes over if it fails."""
        fetchers, ticket = self._fetchers.setdefault(os.getpid(), Slots(self._sender.runtime, 1)), object()
        try:
            await fetchers.take(ticket, math.inf)
            while (row := self._take()) is None and self._rest is not None and self._has_pages:
                rows, last, _ = await self._fetch_page(self._rest, min(self._page_size, self._left or self._page_size))
                rest = None if last is None else self._rest.following(last, reverse=self._reverse)
                left = None if self._left is None else max(0, self._left - len(rows))
                # In one step, so that an interrupt neither repeats nor skips the page.
                self._rows, self._rest, self._left = deque(rows), rest, left
            if self._hold and not self._has_pages:
                self._hold.end()
            return row
        finally:
            fetchers.leave(ticket)

    async def _fetch_page(self, rest: Range, size: int) -> Fetched[T]:
        if self._hold:
            return await self._fetch_held(self._hold, rest, size)
        if not self._may_hold or size == self._left:
            rows, last, _ = page = await self._fetch(rest, size, {})
            # A page of large values may be short of the limit. The loop then begins again.
            if not self._may_hold or last is None or len(rows) == size:
                return page
        _, _, snapshot = page = await self._fetch(rest, size, {"hold": HOLD_SECONDS})
        if snapshot:
            self._hold = Hold(self._sender, snapshot)
            weakref.finalize(self, self._hold.end)
        return page

    async def _fetch_held(self, hold: Hold, rest: Range, size: int) -> Fetched[T]:
        hold.failed_at = math.inf
        try:
            return await self._fetch(rest, size, {"snapshot": hold.id})
        except BaseException as error:
            # The traceback may keep the scan alive.
            hold.failed_at = now()
            if isinstance(error, SnapshotGoneError):
                hold.end()
                if self._is_closed:
                    return (), None, None
                advice = "begin the loop again, or pass consistent=False to read each page at its own moment"
                error.args = (f"the loop has lost its moment: {advice} ({error})",)
            raise

    def __aiter__(self) -> "Scan[T]":
        return self

    async def __anext__(self) -> T:
        if (row := self._take() or await self._fetch_and_take()) is None:
            raise StopAsyncIteration
        return row
