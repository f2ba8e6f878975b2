"""Requests through the caller's transport of httpx, in asyncio."""

import asyncio
from contextlib import suppress
from functools import partial

import anyio
import httpx

from .._clock import Deadline, now
from .._endpoints import Endpoint
from .._http import CLIENT_HEADERS, RESPONSE_BYTES_MAX, Request, Response, is_event_stream, timed_out, too_large
from .._runtime import Network
from .._settings import Settings
from .failures import broken, check_close_notify
from .tasks import cancel_tasks

_ERRORS = (httpx.TransportError, OSError, anyio.ClosedResourceError, anyio.BrokenResourceError)
_UNSENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout, httpx.ProxyError)


class TransportNetwork(Network):
    """The transport chooses its connections, and belongs to the caller."""

    def __init__(self, transport: httpx.AsyncBaseTransport, settings: Settings) -> None:
        if not hasattr(transport, "handle_async_request"):
            raise TypeError("the transport of either client must be asynchronous, such as httpx.AsyncHTTPTransport")
        self._transport, self._settings = transport, settings

    async def exchange(
        self, endpoint: Endpoint, request: Request, deadline: Deadline, database: str | None
    ) -> Response:
        sent_at, content, loop = now(), bytearray(), asyncio.get_running_loop()
        try:
            with anyio.move_on_after(deadline.at - sent_at) as scope:
                deadline.interrupt = partial(loop.call_soon_threadsafe, scope.cancel)
                # httpx does not show when the request has left, so the silence counts from the start.
                silence = loop.call_later(deadline.silent_at() - now(), deadline.note_silence)
                try:
                    head = await self._transport.handle_async_request(
                        self._encode(endpoint, request, deadline, database)
                    )
                finally:
                    silence.cancel()
                body = _Body(endpoint, head)
                if is_event_stream(request, head.status_code, head.headers):
                    return Response(head.status_code, head.headers, b"", sent_at, body)
                try:
                    async for chunk in body.chunks:
                        content += chunk
                        if len(content) > RESPONSE_BYTES_MAX:
                            raise too_large()
                        deadline.extend()
                        scope.deadline = anyio.current_time() + deadline.at - now()
                finally:
                    await body.close()
                is_unframed = _check_end(request, head)
                return Response(head.status_code, head.headers, bytes(content), sent_at, is_unframed=is_unframed)
        except _ERRORS as error:
            raise broken(endpoint, error, is_unsent=isinstance(error, _UNSENT)) from error
        raise timed_out(endpoint, deadline.at - sent_at, len(content))

    def _encode(self, endpoint: Endpoint, request: Request, deadline: Deadline, database: str | None) -> httpx.Request:
        headers = {"Host": endpoint.host_header, **CLIENT_HEADERS, **request.headers}
        if database:
            headers["Trandb-Database"] = database
        if token := self._settings.token.text:
            headers["Authorization"] = f"Bearer {token}"
        # These timeouts end before the attempt does, since only they prove that nothing was sent.
        early = 0.9 * (deadline.at - now())
        timeouts = {"pool": early, "connect": min(deadline.connect_timeout, early)}
        return httpx.Request(
            request.method,
            f"{endpoint}{request.target}",
            headers=headers,
            content=request.body,
            extensions={"timeout": timeouts}
            | ({"sni_hostname": endpoint.name} if endpoint.name != endpoint.host else {}),
        )


def _check_end(request: Request, response: httpx.Response) -> bool:
    """Returns whether a body without a length may be cut. Raises for a cut that TLS shows."""
    has_length = "content-length" in response.headers or "transfer-encoding" in response.headers
    if has_length or response.status_code != 200 or request.method == "HEAD" or response.http_version == "HTTP/2":
        return False
    if not (stream := response.extensions.get("network_stream")):
        return False
    if tls := stream.get_extra_info("ssl_object"):
        check_close_notify(tls)
    return True


class _Body:
    def __init__(self, endpoint: Endpoint, response: httpx.Response) -> None:
        assert isinstance(response.stream, httpx.AsyncByteStream)
        self._endpoint, self._response, self.chunks = endpoint, response, aiter(response.stream)
        self._reading: asyncio.Task[bytes | Exception] | None = None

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
            async for chunk in self.chunks:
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
