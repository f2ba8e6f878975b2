"""HTTP/1.1 over a pool of sockets, for both clients.

httptools parses the responses. A whole HTTP client, even `http.client` or aiohttp, costs several times as much.
"""

import math
import ssl
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress

from httptools import HttpParserCallbackError, HttpParserError, HttpParserUpgrade, HttpResponseParser

from .._clock import Deadline, now
from .._endpoints import Endpoint
from .._http import CLIENT_HEADERS, RESPONSE_BYTES_MAX, Request, Response, is_event_stream, timed_out, too_large
from .._runtime import Flag, Network
from .._settings import Settings
from .._signals import is_from_signal
from .addresses import Address, Resolver
from .failures import broken
from .sockets import Socket

_IDLE_SECONDS_MAX = 15
_HEAD_BYTES_MAX = 128 * 1024
_ERRORS = (OSError, HttpParserError, HttpParserUpgrade)


class _Message:
    """One response, which the parser's callbacks fill."""

    def __init__(self, is_head: bool) -> None:
        self.status = 0
        """It is 0 until the head is complete."""
        self.headers: dict[str, str] = {}
        self.chunks: list[bytes] = []
        self.size = 0
        """The bytes that have arrived, with those of the head."""
        self.is_complete = self.keeps_alive = self.is_unframed = False
        self._is_head = is_head
        self._parser = HttpResponseParser(self)

    def feed(self, data: bytes) -> None:
        """Takes the next bytes of the connection, or none at its end."""
        if data:
            self.size += len(data)
            if error := self._parse(data):
                raise error
        elif self.status and not self.headers.keys() & {"content-length", "transfer-encoding"}:
            self.is_complete = self.is_unframed = True
        else:
            raise ConnectionError("it was closed before the end of the response")
        if self.is_complete:
            # The parser refers to this object, and that cycle would be left to the garbage collector.
            del self._parser

    def _parse(self, data: bytes) -> BaseException | None:
        """Returns the exception of a callback, which httptools wraps. It may be that of a signal handler."""
        try:
            self._parser.feed_data(data)
        except HttpParserCallbackError as error:
            return error.__context__ or error
        return None

    def take_body(self) -> bytes:
        chunks, self.chunks = self.chunks, []
        return b"".join(chunks)

    def on_message_begin(self) -> None:
        if self.status:
            raise ConnectionError("a second response")
        self.headers = {}

    def on_header(self, name: bytes, value: bytes) -> None:
        self.headers[name.decode("latin-1").lower()] = value.decode("latin-1").rstrip()

    def on_headers_complete(self) -> None:
        if (status := self._parser.get_status_code()) >= 200:
            self.status, self.keeps_alive, self.is_complete = status, self._parser.should_keep_alive(), self._is_head

    def on_body(self, body: bytes) -> None:
        self.chunks.append(body)

    def on_message_complete(self) -> None:
        self.is_complete = self.status != 0


class _Body:
    def __init__(self, endpoint: Endpoint, socket: Socket, message: _Message) -> None:
        self._endpoint, self._socket, self._message = endpoint, socket, message

    async def read(self, deadline: float) -> bytes:
        try:
            while not (self._message.chunks or self._message.is_complete):
                self._message.feed(await self._socket.receive(deadline))
        except _ERRORS as error:
            if isinstance(error, TimeoutError) or is_from_signal(error):
                raise
            raise broken(self._endpoint, error) from error
        return self._message.take_body()

    async def close(self) -> None:
        self._socket.close()


class Pool(Network):
    """A `Network` that keeps its connections alive. Threads share it by the atomic operations of `deque`."""

    def __init__(
        self,
        connect: Callable[[list[Address], ssl.SSLContext | None, str, float], Awaitable[Socket]],
        new_flag: Callable[[], Flag],
        settings: Settings,
    ) -> None:
        self._connect, self._settings = connect, settings
        self._resolvers = {endpoint: Resolver(endpoint, new_flag) for endpoint in settings.endpoints}
        self._idle: dict[Endpoint, deque[tuple[Socket, float]]] = {endpoint: deque() for endpoint in settings.endpoints}
        self._headers = "".join(f"{name}: {value}\r\n" for name, value in CLIENT_HEADERS.items())
        self._is_closed = False

    async def exchange(
        self, endpoint: Endpoint, request: Request, deadline: Deadline, database: str | None
    ) -> Response:
        socket = self._take_idle(endpoint, now()) or await self._open(endpoint, deadline)
        try:
            deadline.address, deadline.interrupt = socket.address, socket.shut_down
            message, sent_at = _Message(request.method == "HEAD"), now()
            await socket.send(self._encode(endpoint, request, database), deadline)
            await _receive(socket, request, message, deadline)
        except BaseException as error:
            socket.close()
            if is_from_signal(error):
                raise
            if isinstance(error, TimeoutError):
                raise timed_out(endpoint, deadline.at - deadline.began_at, message.size) from None
            if isinstance(error, _ERRORS):
                raise broken(endpoint, error) from error
            raise
        if is_event_stream(request, message.status, message.headers):
            return Response(message.status, message.headers, b"", sent_at, _Body(endpoint, socket, message))
        # In this order, a concurrent `cancel` never shuts down a connection of the pool.
        deadline.interrupt = None
        is_reusable = message.keeps_alive and not (deadline.is_cancelled or self._is_closed)
        if is_reusable and len(self._idle[endpoint]) < self._settings.max_connections:
            self._idle[endpoint].append((socket, sent_at))
        else:
            socket.close()
        return Response(message.status, message.headers, message.take_body(), sent_at, is_unframed=message.is_unframed)

    def leave(self, endpoint: Endpoint, address: object) -> None:
        self._resolvers[endpoint].avoid([address])
        with suppress(IndexError):
            while True:
                self._idle[endpoint].pop()[0].close()

    def close(self) -> None:
        self._is_closed = True
        for endpoint in self._idle:
            self.leave(endpoint, None)

    def _take_idle(self, endpoint: Endpoint, time: float) -> Socket | None:
        while True:
            try:
                socket, used_at = self._idle[endpoint].pop()
            except IndexError:
                return None
            # A write into a connection that the server has closed would have an unknown outcome.
            if time - used_at < _IDLE_SECONDS_MAX and socket.is_quiet():
                return socket
            socket.close()

    async def _open(self, endpoint: Endpoint, deadline: Deadline) -> Socket:
        tls, resolver = self._settings.tls if endpoint.is_tls else None, self._resolvers[endpoint]
        connect_by = min(now() + deadline.connect_timeout, deadline.at)
        try:
            addresses = await resolver.resolve(connect_by)
            socket = await self._connect(addresses, tls, endpoint.name, connect_by)
            resolver.avoid(addresses[: addresses.index(socket.address)])
            if now() >= deadline.at:
                socket.close()
                raise TimeoutError
        except OSError as error:
            if is_from_signal(error):
                raise
            raise broken(endpoint, error, is_unsent=True) from error
        return socket

    def _encode(self, endpoint: Endpoint, request: Request, database: str | None) -> bytes:
        head = f"{request.method} {endpoint.path}{request.target} HTTP/1.1\r\nHost: {endpoint.host_header}\r\n"
        for name, value in request.headers.items():
            head += f"{name}: {value}\r\n"
        if request.method in ("PUT", "POST"):
            head += f"Content-Length: {len(request.body)}\r\n"
        if database:
            head += f"Trandb-Database: {database}\r\n"
        if token := self._settings.token.text:
            head += f"Authorization: Bearer {token}\r\n"
        return f"{head}{self._headers}\r\n".encode() + request.body


async def _receive(socket: Socket, request: Request, message: _Message, deadline: Deadline) -> None:
    """Fills `message` with a whole response, or with the head of a stream."""
    silent_at = deadline.silent_at()
    while True:
        try:
            data = await socket.receive(min(silent_at, deadline.at))
        except TimeoutError as error:
            if silent_at > deadline.at or is_from_signal(error):
                raise
            deadline.note_silence()
            data = await socket.receive(deadline.at)
        # A cancellation looks like the end of a body that has no length.
        if deadline.is_cancelled:
            raise TimeoutError
        message.feed(data)
        silent_at = math.inf
        if message.is_complete or is_event_stream(request, message.status, message.headers):
            return
        if message.size > (RESPONSE_BYTES_MAX if message.status else _HEAD_BYTES_MAX):
            raise too_large()
        deadline.extend()
        if now() >= deadline.at:
            raise TimeoutError
