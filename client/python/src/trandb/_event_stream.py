"""The Server-Sent Events of one response."""

import json
from dataclasses import dataclass

from ._clock import now
from ._endpoints import Endpoint
from ._http import RESPONSE_BYTES_MAX, Body, Failure, interpret, timed_out, too_large
from ._signals import is_from_signal

# Three heartbeats.
_SILENCE_MAX = 15.0


@dataclass(slots=True)
class Message:
    name: bytes = b""
    data: bytes = b""
    id: str | None = None


class Messages:
    def __init__(self, endpoint: Endpoint, body: Body) -> None:
        self.endpoint, self.body = endpoint, body
        self._buffer = bytearray()
        self._partial = Message()
        self._heard_at = now()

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
        silent_at = self._heard_at + _SILENCE_MAX
        try:
            chunk = await self.body.read(min(deadline, silent_at))
        except TimeoutError as error:
            if deadline < silent_at or is_from_signal(error):
                raise
            raise timed_out(self.endpoint, _SILENCE_MAX) from None
        if not chunk:
            raise Failure(f"{self.endpoint} has ended the stream", is_open=True, is_transient=True)
        self._heard_at = now()
        return chunk
