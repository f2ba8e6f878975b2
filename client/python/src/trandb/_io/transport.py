"""Requests through the caller's transport of httpx, in asyncio."""

import asyncio
from contextlib import suppress

import anyio
import httpx

from .._clock import now
from .._endpoints import Endpoint
from .._http import RESPONSE_BYTES_MAX, Request, Response, is_event_stream, timed_out, too_large
from .._settings import Settings
from .failures import broken
from .tasks import cancel_tasks

_ERRORS = (httpx.TransportError, OSError, anyio.ClosedResourceError, anyio.BrokenResourceError)
_UNSENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)


class TransportNetwork:
    def __init__(self, transport: httpx.AsyncBaseTransport, settings: Settings) -> None:
        if not hasattr(transport, "handle_async_request"):
            raise TypeError("the transport of either client must be asynchronous, such as httpx.AsyncHTTPTransport")
        self._transport, self._settings = transport, settings

    async def exchange(self, endpoint: Endpoint, request: Request, deadline: float) -> Response:
        sent_at = now()
        timeout = deadline - sent_at
        sent = httpx.Request(
            request.method,
            f"{endpoint}{request.target}",
            headers={**self._settings.headers, **request.headers},
            content=request.body,
            # The connection's timeout comes first, since only that one proves that nothing was sent.
            extensions={"timeout": {"connect": min(self._settings.connect_timeout, 0.9 * timeout)}},
        )
        try:
            with anyio.move_on_after(timeout):
                head = await self._transport.handle_async_request(sent)
                body = _Body(endpoint, head)
                if is_event_stream(request, head.status_code, head.headers):
                    return Response(head.status_code, head.headers, b"", sent_at, body)
                return Response(head.status_code, head.headers, await body.read_all(), sent_at)
        except _ERRORS as error:
            raise broken(endpoint, error, is_unsent=isinstance(error, _UNSENT)) from error
        raise timed_out(endpoint, timeout)

    def close(self) -> None:
        """The transport belongs to the caller."""


class _Body:
    def __init__(self, endpoint: Endpoint, response: httpx.Response) -> None:
        assert isinstance(response.stream, httpx.AsyncByteStream)
        self._endpoint, self._response, self._chunks = endpoint, response, aiter(response.stream)
        self._reading: asyncio.Task[bytes | Exception] | None = None

    async def read_all(self) -> bytes:
        body = bytearray()
        try:
            async for chunk in self._chunks:
                body += chunk
                if len(body) > RESPONSE_BYTES_MAX:
                    raise too_large()
        finally:
            await self.close()
        return bytes(body)

    async def read(self, deadline: float) -> bytes:
        # httpx closes a response whose read is cancelled, so a task carries the read beyond a timeout.
        task = self._reading = self._reading or asyncio.create_task(self._next_chunk())
        await asyncio.wait([task], timeout=deadline - now())
        if not task.done():
            raise TimeoutError
        self._reading = None
        result = b"" if task.cancelled() else task.result()
        if isinstance(result, Exception):
            raise broken(self._endpoint, result) from result
        return result

    async def _next_chunk(self) -> bytes | Exception:
        # As a result, an error can wait for its reader without a warning of asyncio.
        try:
            async for chunk in self._chunks:
                if chunk:
                    return chunk
        except _ERRORS as error:
            return error
        return b""

    async def close(self) -> None:
        with anyio.CancelScope(shield=True), suppress(*_ERRORS):
            if self._reading:
                await cancel_tasks([self._reading])
            await self._response.aclose()
