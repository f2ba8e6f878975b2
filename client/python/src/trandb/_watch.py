"""Watches: streams of committed changes, which resume by themselves."""

import asyncio
import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from ._connections import RESPONSE_BYTES_MAX, Body, network_failures, too_large
from ._http import Failure, Request, Response, interpret, with_query
from ._results import Json, parse_value
from ._sender import Sender
from ._stream import AsyncStream

# Three heartbeats.
_SILENCE_MAX = 15.0
_RECONNECT_DELAY = 0.05
# The delay doubles while the present keys are cut off, since each beginning pauses their writers.
_DOUBLINGS_MAX = 6


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """A committed change of one key."""

    op: Literal["put", "delete", "expire"]
    key: str
    version: str | None
    size: int | None
    value: bytes | None
    """The value of a put, unless it has more than 64 KiB."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """The changes of one transaction, or a step in the beginning of an initial watch."""

    kind: Literal["reset", "present", "synced", "changes"]
    """An initial watch has `reset`, any number of `present`, and `synced` before its `changes`. `reset` comes again
    if the connection breaks before `synced`: discard the keys that have arrived."""
    changes: Sequence[Change] = ()
    cursor: str | None = None
    """The position after this event. There is none before `synced`."""


@dataclass(slots=True)
class _Message:
    """A Server-Sent Event."""

    name: bytes = b""
    data: bytes = b""
    id: str | None = None


class _Messages:
    """The events of one response."""

    def __init__(self, body: Body) -> None:
        self.body = body
        self._buffer = bytearray()

    async def next(self) -> _Message:
        message = _Message()
        while (line := await self._line()) or message == _Message():
            name, _, value = line.partition(b":")
            value = value.removeprefix(b" ")
            if name == b"event":
                message.name = value
            elif name == b"id":
                message.id = value.decode(errors="replace")
            elif name == b"data":
                message.data += value + b"\n"
                if len(message.data) > RESPONSE_BYTES_MAX:
                    raise too_large()
        if message.name == b"lost":
            raise interpret(lambda: Failure.of_problem(json.loads(message.data)))
        return message

    async def _line(self) -> bytes:
        searched = 0
        while (end := self._buffer.find(b"\n", searched)) < 0:
            searched = len(self._buffer)
            if searched > RESPONSE_BYTES_MAX:
                raise too_large()
            with network_failures(self.body.endpoint, _SILENCE_MAX):
                chunk = await self.body.read()
            if chunk is None:
                raise Failure(f"{self.body.endpoint} has ended the stream", is_open=True, is_transient=True)
            self._buffer += chunk
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        return line.removesuffix(b"\r")


class AsyncWatch(AsyncStream[Event]):
    """Each committed change once, in the order of the transactions.

    After a broken connection the watch resumes at the next endpoint. If that fails within the client's timeout and
    retries, it raises `UnavailableError`, and tries again at the next read. `CursorExpiredError` says that changes
    were missed.
    """

    def __init__(self, sender: Sender, selection: tuple[str, str], after: str | None, is_initial: bool) -> None:
        super().__init__(sender)
        self._selection, self._cursor, self._is_initial = selection, after or None, is_initial
        self._messages: _Messages | None = None
        self._phase: Literal["reset", "present", "changes"] = "changes"
        self._beginnings = 0

    @property
    def cursor(self) -> str | None:
        """The position after all events that were read, for `after`. It advances while a reader waits in vain, too."""
        return self._cursor

    async def _begin(self) -> "AsyncWatch":
        self._messages = await self._sender.connect(self._open)
        return self

    async def _open(self, endpoint: str, timeout: float) -> _Messages:
        is_initial = self._is_initial and self._cursor is None
        target = with_query("/watch", [self._selection, ("after", self._cursor), ("initial", is_initial)])
        messages = _Messages(Body(self._sender.state.connections, endpoint))
        try:
            with network_failures(endpoint, timeout):
                head = await messages.body.open(Request("GET", target), timeout)
                if head.status_code != 200 or not head.headers.get("content-type", "").startswith("text/event-stream"):
                    raise Response(head.status_code, head.headers, await messages.body.read_all(), 0).failure()
                ready = await messages.next()
            if ready.name != b"ready" or (ready.id is None) != is_initial:
                raise Failure("the stream does not begin as a watch does", is_open=True, is_transient=False)
        except BaseException:
            await messages.body.close()
            raise
        self._cursor, self._phase = ready.id, "reset" if is_initial else "changes"
        return messages

    async def _produce(self) -> Event:
        while True:
            if self._messages is None:
                await asyncio.sleep(_RECONNECT_DELAY * 2 ** min(self._beginnings, _DOUBLINGS_MAX))
                await self._begin()
                continue
            if self._phase == "reset":
                self._phase, self._beginnings = "present", self._beginnings + 1
                return Event(kind="reset")
            try:
                if event := self._interpret(await self._messages.next()):
                    return event
            except Failure as failure:
                if not failure.is_transient:
                    raise failure.to_error() from failure.__cause__
                self._sender.leave(self._messages.body.endpoint)
                await self._release()

    def _interpret(self, message: _Message) -> Event | None:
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

    def _deliver(self, item: Event) -> Event:
        self._cursor = item.cursor
        return item

    async def _release(self) -> None:
        messages, self._messages = self._messages, None
        if messages:
            await messages.body.close()


def _parse_changes(data: Json) -> list[Change]:
    return [
        Change(op=row["op"], key=row["key"], version=row.get("version"), size=row.get("size"), value=parse_value(row))
        for row in data.get("changes", ())
    ]
