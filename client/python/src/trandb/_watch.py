"""Watches: streams of committed changes, which resume by themselves."""

import json
from asyncio import CancelledError
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Literal

from ._arguments import check_flags
from ._clock import Deadline
from ._endpoints import Endpoint
from ._event_stream import Message, Messages
from ._http import Failure, Request, interpret, with_query
from ._results import Json, parse_value
from ._sender import Sender
from ._signals import is_from_signal
from ._stream import AsyncStream
from .errors import ValueOmittedError

_RECONNECT_DELAY = 0.05
# The delay doubles while the present keys are cut off, since each beginning pauses their writers.
_DOUBLINGS_MAX = 6

_Opened = tuple[Messages, str | None]
"""A stream, and the cursor at its beginning."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """A committed change of one key."""

    op: Literal["put", "delete", "expire"]
    key: str
    version: str | None
    size: int | None
    _value: bytes | None

    @property
    def value_omitted(self) -> bool:
        """Whether this is a put of more than 64 KiB, whose value the server has left out."""
        return self.op == "put" and self._value is None

    @property
    def value(self) -> bytes | None:
        """The value of a put, or `None` for a removal. Raises `ValueOmittedError` if `value_omitted` is true."""
        if self.value_omitted:
            raise ValueOmittedError(
                f"the watch has left out the {self.size} bytes of {self.key!r}: "
                "test change.value_omitted, and then read the key with db.get(change.key)"
            )
        return self._value


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """The changes of one transaction, or a step in the beginning of an initial watch."""

    kind: Literal["reset", "present", "synced", "changes"]
    """An initial watch has `reset`, any number of `present`, and `synced` before its `changes`. `reset` comes again
    if the connection breaks before `synced`: discard the keys that have arrived."""
    changes: Sequence[Change] = ()
    cursor: str | None = None
    """The position after this event. There is none before `synced`."""


class AsyncWatch(AsyncStream[Event]):
    """Each committed change once, in the order of the transactions.

    After a broken connection the watch resumes at the next endpoint. If that fails within the client's timeout and
    retries, it raises `UnavailableError`, and tries again at the next read. `CursorExpiredError` says that changes
    were missed.
    """

    def __init__(self, sender: Sender, selection: tuple[str, str], after: str | None, is_initial: bool) -> None:
        check_flags(initial=is_initial)
        super().__init__(sender)
        self._selection, self._cursor, self._is_initial = selection, after or None, is_initial
        self._messages: Messages | None = None
        self._phase: Literal["reset", "present", "changes"] = "changes"
        self._beginnings = 0

    @property
    def cursor(self) -> str | None:
        """The position after all events that were read, for `after`. It advances while a reader waits in vain, too."""
        return self._cursor

    async def _begin(self) -> "AsyncWatch":
        is_initial = self._is_initial and self._cursor is None
        target = with_query("/watch", [self._selection, ("after", self._cursor), ("initial", is_initial)])
        request = Request("GET", target, is_stream=True)
        self._messages, self._cursor = await self._sender.connect(request, partial(self._open, request, is_initial))
        self._phase = "reset" if is_initial else "changes"
        if self._is_closed:
            await self._release()
        return self

    async def _resume(self) -> None:
        await self._sender.runtime.sleep(_RECONNECT_DELAY * 2 ** min(self._beginnings, _DOUBLINGS_MAX))
        await self._begin()

    async def _open(self, request: Request, is_initial: bool, endpoint: Endpoint, deadline: Deadline) -> _Opened:
        """Changes no state of the watch, since a hedge runs it twice at once."""
        self._check_open()
        response = await self._sender.read_once(endpoint, request, deadline)
        if response.stream is None:
            failure = response.failure()
            failure.name_subject(request)
            raise failure
        messages = Messages(endpoint, deadline.address, response.headers, response.stream)
        try:
            ready = await messages.next(deadline.at)
            if deadline.is_cancelled:
                raise TimeoutError
            if ready.name != b"ready" or (ready.id is None) != is_initial:
                raise Failure("the stream does not begin as a watch does", is_open=True, is_transient=False)
        except BaseException as error:
            await messages.body.close()
            if isinstance(error, TimeoutError) and not is_from_signal(error):
                message = f"{endpoint}: the watch has not begun in time, perhaps since a proxy buffers it"
                raise Failure(message, is_open=True, is_transient=True) from None
            raise
        return messages, ready.id

    async def _produce(self, deadline: float) -> Event:
        while True:
            self._check_open()
            if self._step or (messages := self._messages) is None:
                await self._complete(self._resume, deadline)
            elif self._phase == "reset":
                self._phase, self._beginnings = "present", self._beginnings + 1
                return Event(kind="reset")
            elif event := await self._read(messages, deadline):
                self._cursor = event.cursor
                return event

    async def _read(self, messages: Messages, deadline: float) -> Event | None:
        try:
            return self._interpret(await messages.next(deadline))
        except Failure as failure:
            self._check_open()
            if not failure.is_transient:
                raise failure.to_error() from failure.__cause__
            self._sender.leave(messages.endpoint, messages.address)
            await self._release()
            return None
        except BaseException as error:
            # An interrupt can strike in the middle of an event. The watch then resumes at its cursor.
            if not isinstance(error, (TimeoutError, CancelledError)) or is_from_signal(error):
                await self._release()
            raise

    def _interpret(self, message: Message) -> Event | None:
        changes = [] if message.name else interpret(lambda: _parse_changes(json.loads(message.data or b"{}")))
        if self._phase == "present" and message.name == b"synced" and message.id:
            self._phase, self._beginnings = "changes", 0
            return Event(kind="synced", cursor=message.id)
        if self._phase == "present" and message.id is None:
            return Event(kind="present", changes=changes) if changes else None
        if self._phase == "present" or (changes and not message.id):
            raise Failure("an event of the watch has no valid id", is_open=True, is_transient=False)
        if changes:
            return Event(kind="changes", changes=changes, cursor=message.id)
        self._cursor = message.id or self._cursor
        return None

    async def _release(self) -> None:
        messages, self._messages = self._messages, None
        if messages:
            await messages.body.close()


def _parse_changes(data: Json) -> list[Change]:
    return [
        Change(op=row["op"], key=row["key"], version=row.get("version"), size=row.get("size"), _value=parse_value(row))
        for row in data.get("changes", ())
    ]
