"""Connections to the endpoints, and one attempt over one of them."""

import asyncio
import ssl
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from time import monotonic

import anyio
import httpx

from ._http import Failure, Request, Response
from ._settings import Settings

RESPONSE_BYTES_MAX = 96 * 1024 * 1024
"""The largest body or event: all values of a transaction, fully escaped."""
_IDLE_SECONDS_MAX = 15
_CERTIFICATE_ALERTS = ("CERTIFICATE_REQUIRED", "UNKNOWN_CA", "BAD_CERTIFICATE", "CERTIFICATE_EXPIRED")
_NETWORK_ERRORS = (httpx.TransportError, OSError, anyio.ClosedResourceError, anyio.BrokenResourceError)


class Connections:
    """The connections of one event loop.

    Each connection is a transport of its own. The pool of httpx visits all of its connections for each request, which
    dominates the cost of concurrent requests.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._idle: defaultdict[str, list[httpx.AsyncBaseTransport]] = defaultdict(list)
        self._is_closed = False
        self.slots = asyncio.Semaphore(settings.max_connections)

    async def exchange(self, endpoint: str, request: Request, timeout: float) -> Response:
        sent_at = monotonic()
        body = Body(self, endpoint)
        try:
            with network_failures(endpoint, timeout):
                head = await body.open(request, timeout)
                return Response(head.status_code, head.headers, await body.read_all(), sent_at)
        finally:
            await body.close()

    async def close(self) -> None:
        self._is_closed = True
        idle, self._idle = self._idle, defaultdict(list)
        for transports in idle.values():
            for transport in transports:
                await transport.aclose()

    def _take(self, endpoint: str) -> httpx.AsyncBaseTransport:
        if self._settings.transport:
            return self._settings.transport
        if idle := self._idle[endpoint]:
            return idle.pop()
        # Unlike a client of httpx, a transport follows no redirect and uses no proxy of the environment.
        limits = httpx.Limits(max_connections=1, keepalive_expiry=_IDLE_SECONDS_MAX)
        return httpx.AsyncHTTPTransport(verify=self._settings.tls, limits=limits)

    async def _give_back(self, endpoint: str, transport: httpx.AsyncBaseTransport, is_reusable: bool) -> None:
        if transport is self._settings.transport:
            return
        if is_reusable and not self._is_closed and len(self._idle[endpoint]) < self._settings.max_connections:
            self._idle[endpoint].append(transport)
        else:
            await transport.aclose()


class Body:
    """A connection while it carries one response."""

    def __init__(self, connections: Connections, endpoint: str) -> None:
        self.endpoint = endpoint
        self._connections = connections
        self._transport = connections._take(endpoint)
        self._response: httpx.Response | None = None
        self._chunks: AsyncIterator[bytes] | None = None
        self._is_complete = False

    async def open(self, request: Request, timeout: float) -> httpx.Response:
        settings = self._connections._settings
        headers = {"User-Agent": "trandb-python", "Accept-Encoding": "identity", **request.headers}
        if settings.token:
            headers["Authorization"] = f"Bearer {settings.token}"
        # The connection's timeout comes first, since only that one proves that nothing was sent.
        extensions = {"timeout": {"connect": min(settings.connect_timeout, 0.9 * timeout)}}
        url = self.endpoint + request.target
        sent = httpx.Request(request.method, url, headers=headers, content=request.body, extensions=extensions)
        self._response = await self._transport.handle_async_request(sent)
        assert isinstance(self._response.stream, httpx.AsyncByteStream)
        self._chunks = aiter(self._response.stream)
        return self._response

    async def read(self) -> bytes | None:
        """Returns the next bytes, or `None` at the end."""
        assert self._chunks is not None
        chunk = await anext(self._chunks, None)
        self._is_complete = chunk is None
        return chunk

    async def read_all(self) -> bytes:
        chunks, size = [], 0
        while (chunk := await self.read()) is not None:
            chunks.append(chunk)
            size += len(chunk)
            if size > RESPONSE_BYTES_MAX:
                raise too_large()
        return b"".join(chunks)

    async def close(self) -> None:
        is_reusable = False
        with anyio.CancelScope(shield=True), suppress(*_NETWORK_ERRORS):
            try:
                if self._response is not None:
                    await self._response.aclose()
                # A cancellation within `aclose` leaves the connection in use for ever.
                is_reusable = self._is_complete
            finally:
                await self._connections._give_back(self.endpoint, self._transport, is_reusable)


def too_large() -> Failure:
    return Failure("the response is larger than any of TranDB", is_open=True, is_transient=False)


@contextmanager
def network_failures(endpoint: str, timeout: float) -> Iterator[None]:
    """Ends its block after `timeout`. Raises a `Failure` for that, and for an error of the network."""
    try:
        with anyio.move_on_after(timeout) as scope:
            yield
    except _NETWORK_ERRORS as error:
        causes = list(_causes(error))
        is_unsent = isinstance(error, httpx.ConnectError | httpx.ConnectTimeout | httpx.PoolTimeout) or any(
            isinstance(cause, ssl.SSLError) and any(alert in str(cause) for alert in _CERTIFICATE_ALERTS)
            for cause in causes
        )
        detail = next(filter(None, map(str, causes)), type(error).__name__)
        message = f"{endpoint}: {'no connection' if is_unsent else 'the connection broke'} ({detail})"
        raise Failure(message, is_open=not is_unsent, is_transient=True) from error
    if scope.cancelled_caught:
        raise Failure(f"{endpoint}: no response within {timeout:.3g} s", is_open=True, is_transient=True)


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__
