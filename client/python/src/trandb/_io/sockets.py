"""Connections of TCP or TLS: blocking, and for asyncio."""

import asyncio
import select
import socket
import ssl
import weakref
from contextlib import ExitStack, suppress
from typing import Any, Protocol, cast

from .._clock import now
from .._endpoints import Endpoint
from .._signals import is_from_signal
from .tasks import wait_for_wake, wake

_BUFFER_BYTES = 64 * 1024
# A timeout of 0 would select another mode of the socket, with other exceptions.
_TIMEOUT_MIN = 1e-6
_NEXT_ADDRESS_DELAY = 0.25


class Socket(Protocol):
    """A connection. Its errors are of the type `OSError`."""

    async def send(self, data: bytes, deadline: float) -> None:
        """Leaves a broken connection to `receive`: a server may refuse a body, and close before its end."""

    async def receive(self, deadline: float) -> bytes:
        """Returns no bytes at the end. A `TimeoutError` or a cancellation loses nothing."""

    def is_quiet(self) -> bool:
        """Whether the connection is open, with nothing to send or to receive."""

    def close(self) -> None:
        """Also ends a `receive` that is under way."""


class BlockingSocket:
    def __init__(self, connected: socket.socket) -> None:
        self._socket = connected
        self._is_receiving = self._is_closed = False
        weakref.finalize(self, connected.close).atexit = False

    @staticmethod
    async def connect(endpoint: Endpoint, tls: ssl.SSLContext | None, timeout: float) -> Socket:
        connected = _connect(endpoint, max(timeout, _TIMEOUT_MIN))
        try:
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return BlockingSocket(tls.wrap_socket(connected, server_hostname=endpoint.host) if tls else connected)
        except BaseException:
            connected.close()
            raise

    async def send(self, data: bytes, deadline: float) -> None:
        rest = memoryview(data)
        with suppress(ConnectionError, ssl.SSLEOFError):
            while rest:
                if (timeout := deadline - now()) <= 0:
                    raise TimeoutError
                self._socket.settimeout(timeout)
                rest = rest[self._socket.send(rest) :]

    async def receive(self, deadline: float) -> bytes:
        self._is_receiving = True
        try:
            self._socket.settimeout(max(deadline - now(), _TIMEOUT_MIN))
            return b"" if self._is_closed else self._socket.recv(_BUFFER_BYTES)
        finally:
            self._is_receiving = False
            if self._is_closed:
                self._socket.close()

    def is_quiet(self) -> bool:
        try:
            self._socket.settimeout(0)
            self._socket.recv(1)
        except (BlockingIOError, ssl.SSLWantReadError):
            return True
        except OSError as error:
            if is_from_signal(error):
                raise
        return False

    def close(self) -> None:
        self._is_closed = True
        if not self._is_receiving:
            self._socket.close()
            return
        # The receiver wakes up and closes the descriptor, whose number must not be reused before. The method of a TLS
        # socket would take the receiver's session away.
        with suppress(OSError):
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)


def _connect(endpoint: Endpoint, timeout: float) -> socket.socket:
    """Like `socket.create_connection`, which would take a signal handler's exception for the failure of an address."""
    addresses = socket.getaddrinfo(endpoint.host, endpoint.port, 0, socket.SOCK_STREAM)
    for number, (family, kind, protocol, _, address) in enumerate(addresses, 1):
        try:
            with ExitStack() as cleanup:
                connected = cleanup.enter_context(socket.socket(family, kind, protocol))
                connected.settimeout(timeout)
                connected.connect(address)
                cleanup.pop_all()
                return connected
        except OSError as error:
            if number == len(addresses) or is_from_signal(error):
                raise
    raise OSError("the name has no address")


class AsyncSocket(asyncio.Protocol):
    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._received = b""
        self._arrival = self._loop.create_future()
        self._has_ended = False
        self._error: Exception | None = None

    @staticmethod
    async def connect(endpoint: Endpoint, tls: ssl.SSLContext | None, timeout: float) -> Socket:
        loop = asyncio.get_running_loop()
        # Other loops, such as uvloop, cannot try the addresses of a name concurrently.
        is_standard = isinstance(loop, asyncio.BaseEventLoop)
        options: dict[str, Any] = {"happy_eyeballs_delay": _NEXT_ADDRESS_DELAY} if is_standard else {}
        task = loop.create_task(loop.create_connection(AsyncSocket, endpoint.host, endpoint.port, ssl=tls, **options))
        try:
            # Before Python 3.12, `asyncio.wait_for` can swallow the caller's cancellation.
            await asyncio.wait([task], timeout=timeout)
            if not task.done():
                raise TimeoutError
        except BaseException:
            if not (task.cancel() or task.cancelled() or task.exception()):
                task.result()[1].close()
            raise
        return task.result()[1]

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._received += data
        if len(self._received) > _BUFFER_BYTES:
            self._transport.pause_reading()
        wake(self._arrival)

    def connection_lost(self, error: Exception | None) -> None:
        self._has_ended, self._error = True, error
        wake(self._arrival)

    async def send(self, data: bytes, deadline: float) -> None:
        if not self._transport.is_closing():
            self._transport.write(data)

    async def receive(self, deadline: float) -> bytes:
        if not (self._received or self._has_ended):
            self._arrival = self._loop.create_future()
            await wait_for_wake(self._arrival, deadline - now())
        data, self._received = self._received, b""
        if len(data) > _BUFFER_BYTES and not self._has_ended:
            self._transport.resume_reading()
        if not data and self._error:
            raise ConnectionError from self._error
        if not data and not self._has_ended:
            raise TimeoutError
        return data

    def is_quiet(self) -> bool:
        if self._received or self._has_ended or self._transport.is_closing() or self._transport.get_write_buffer_size():
            return False
        # A loop that was busy or stopped has not yet seen the end of the connection.
        raw = self._transport.get_extra_info("socket")
        if raw is None or not hasattr(select, "poll"):
            return raw is not None
        poll = select.poll()
        poll.register(raw, select.POLLIN)
        return not poll.poll(0)

    def close(self) -> None:
        if not (self._has_ended or self._loop.is_closed()):
            self._has_ended = True
            self._transport.abort()
