"""The Server-Sent Events of one response."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from ._clock import now
from ._endpoints import Endpoint
from ._http import RESPONSE_BYTES_MAX, Body, Failure, interpret, timed_out, too_large
from ._signals import is_from_signal

# Older servers do not name their interval.
_HEARTBEAT_MS = 5000
_MISSED_HEARTBEATS_MAX = 3


@dataclass(slots=True)
class Message:
    name: bytes = b""
    data: bytearray = field(default_factory=bytearray)
    id: str | None = None


class Messages:
    def __init__(self, endpoint: Endpoint, address: object, headers: Mapping[str, str], body: Body) -> None:
        self.endpoint, self.address, self.body = endpoint, address, body
        heartbeat = re.fullmatch("[1-9][0-9]{0,8}", headers.get("trandb-heartbeat-ms", ""))
        self._silence_max = _MISSED_HEARTBEATS_MAX * int(heartbeat[0] if heartbeat else _HEARTBEAT_MS) / 1000
        self._buffer = bytearray()
        self._partial = Message()
        self._silent_at: float | None = None
        """The silence counts from the first read after a chunk, since a busy reader may not have looked before."""

    async def next(self, deadline: float) -> Message:
        """A `TimeoutError` or a cancellation loses nothing."""
        message = self._partial
        while (line := await self._line(deadline)) or message == Message():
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
        self._partial = Message()
        if message.name == b"lost":
            raise interpret(lambda: Failure.of_problem(json.loads(message.data)))
        return message

    async def _line(self, deadline: float) -> bytes:
        searched = 0
        while (end := self._buffer.find(b"\n", searched)) < 0:
            searched = len(self._buffer)
            if searched > RESPONSE_BYTES_MAX:
                raise too_large()
            self._buffer += await self._read(deadline)
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        return line.removesuffix(b"\r")

    async def _read(self, deadline: float) -> bytes:
        silent_at = self._silent_at = self._silent_at or now() + self._silence_max
        try:
            chunk = await self.body.read(min(deadline, silent_at))
        except TimeoutError as error:
            if deadline < silent_at or is_from_signal(error):
                raise
            raise timed_out(self.endpoint, self._silence_max) from None
        if not chunk:
            raise Failure(f"{self.endpoint} has ended the stream", is_open=True, is_transient=True)
        self._silent_at = None
        return chunk
