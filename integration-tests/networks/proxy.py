"""A proxy that can be slow, silent or cut, and addresses at which nothing responds."""

import json
import select
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPResponse
from http.server import BaseHTTPRequestHandler

# 5 Mbit/s.
SLOW_BYTES_PER_SECOND = 625_000
CRAWLING_BYTES_PER_SECOND = 50_000
_PIECE_BYTES = 16_384


class Exchange(BaseHTTPRequestHandler):
    """One connection. A fault decides what becomes of a request. The connection then ends, except after `keeping`."""

    server: "Proxy"  # type: ignore[assignment]
    is_reused = False

    def do_GET(self) -> None:
        self._body: bytes | None = None
        self.server.next_fault()(self)
        self.is_reused = True

    do_PUT = do_POST = do_GET

    def read_body(self) -> bytes:
        if self._body is None:
            self._body = self.rfile.read(int(self.headers.get("content-length", 0)))
        return self._body

    def is_write(self) -> bool:
        """Reads the whole request."""
        return b'"writes"' in self.read_body() or self.command == "PUT"

    def forward(self, *, speed: int | None = None, has_length: bool = True, upstream: str = "") -> tuple[bytes, bytes]:
        """Passes the request to the server, or to `upstream`. Returns the head and the body of the response."""
        size = int(self.headers.get("content-length", 0))
        request = b"".join(map(self.rfile.read, _pace(size, speed))) if speed else self.read_body()
        if len(request) < size:
            raise ConnectionError("the client has given up")
        with closing(HTTPConnection(upstream or self.server.upstream)) as connection:
            connection.request(self.command, self.path, request, dict(self.headers))
            response = connection.getresponse()
            body = response.read()
        framing = ("connection", "content-length", "transfer-encoding")
        headers = {name: value for name, value in response.getheaders() if name.lower() not in framing}
        return self.encode_head(response.status, headers, len(body) if has_length else None), body

    def respond(self, status: int, content_type: str, body: str) -> None:
        self.wfile.write(self.encode_head(status, {"content-type": content_type}, len(body)) + body.encode())

    def wait_for_close(self) -> None:
        self.rfile.read()

    def has_client_left(self) -> bool:
        """Whether the client has closed the connection. The whole request must have been read."""
        return self.connection.fileno() < 0 or bool(select.select([self.connection], [], [], 0)[0])

    def encode_head(self, status: int, headers: dict[str, str], length: int | None) -> bytes:
        lines = [f"HTTP/1.1 {status} Proxied", *map(": ".join, headers.items())]
        lines += ["connection: close"] if self.close_connection else []
        lines += [] if length is None else [f"content-length: {length}"]
        return "\r\n".join([*lines, "", ""]).encode()


Fault = Callable[[Exchange], object]


def healthy(exchange: Exchange) -> None:
    exchange.wfile.write(b"".join(exchange.forward()))


def silent(exchange: Exchange) -> None:
    exchange.wait_for_close()


def slow(exchange: Exchange) -> None:
    head, body = exchange.forward(speed=SLOW_BYTES_PER_SECOND)
    exchange.wfile.write(head)
    rest = memoryview(body)
    for size in _pace(len(body), SLOW_BYTES_PER_SECOND):
        exchange.wfile.write(rest[:size])
        rest = rest[size:]


def crawling_upload(exchange: Exchange) -> None:
    exchange.wfile.write(b"".join(exchange.forward(speed=CRAWLING_BYTES_PER_SECOND)))


def cut(exchange: Exchange) -> None:
    head, body = exchange.forward()
    exchange.wfile.write(head + body[: len(body) // 2])


def stalled(exchange: Exchange) -> None:
    cut(exchange)
    exchange.wait_for_close()


def without_length(exchange: Exchange) -> None:
    exchange.wfile.write(b"".join(exchange.forward(has_length=False)))


def cut_without_length(exchange: Exchange) -> None:
    head, body = exchange.forward(has_length=False)
    exchange.wfile.write(head + body[: len(body) // 2])


def in_order(fault: Fault) -> Fault:
    """Ends TLS with its closing alert after `fault`, as a terminator does that has not noticed a cut behind it."""

    def apply(exchange: Exchange) -> None:
        fault(exchange)
        exchange.connection.unwrap()

    return apply


def keeping(fault: Fault) -> Fault:
    """Keeps the connection alive after `fault`."""

    def apply(exchange: Exchange) -> None:
        exchange.close_connection = False
        fault(exchange)

    return apply


def by_connection(new: Fault, reused: Fault) -> Fault:
    """Applies `new` to the first request of each connection, and `reused` to its further requests."""
    return lambda exchange: (reused if exchange.is_reused else new)(exchange)


def streaming(exchange: Exchange) -> None:
    """Passes a watch on, until the client leaves."""
    with _open_watch(exchange) as events:
        while not exchange.has_client_left():
            exchange.wfile.write(events.readline())


def begin_watch(exchange: Exchange, heartbeat_ms: int) -> None:
    """Passes on only the first event of a watch."""
    with _open_watch(exchange, {"trandb-heartbeat-ms": str(heartbeat_ms)}) as events:
        exchange.wfile.writelines([*iter(events.readline, b"\n"), b"\n"])


@contextmanager
def _open_watch(exchange: Exchange, headers: dict[str, str] | None = None) -> Iterator[HTTPResponse]:
    with closing(HTTPConnection(exchange.server.upstream)) as upstream:
        upstream.request("GET", exchange.path, None, dict(exchange.headers))
        events = upstream.getresponse()
        exchange.wfile.write(exchange.encode_head(200, {"content-type": "text/event-stream", **(headers or {})}, None))
        yield events


def response_lost(exchange: Exchange) -> None:
    exchange.forward()


def foreign(status: int) -> Fault:
    """Responds with a page of its own, and forwards nothing."""

    def apply(exchange: Exchange) -> None:
        exchange.read_body()
        exchange.respond(status, "text/html", "<html>")

    return apply


def shard_unavailable(exchange: Exchange) -> None:
    """Responds as a node without a majority does."""
    exchange.read_body()
    problem = {"type": "about:blank", "status": 503, "title": "Service Unavailable", "code": "shard_unavailable"}
    body = json.dumps(problem | {"detail": "the shard has no leader", "outcome": "not_committed", "retryable": True})
    exchange.respond(503, "application/problem+json", body)


class Proxy:
    """Applies `faults` to successive requests. The last fault also hits all further requests."""

    def __init__(
        self, upstream: str, faults: Sequence[Fault], address: tuple[str, int], tls: ssl.SSLContext | None
    ) -> None:
        self.upstream, self._faults, self._tls = upstream, list(faults), tls
        self._listener = socket.create_server(address)
        # A large buffer would take a slow upload at once.
        self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
        self.port: int = self._listener.getsockname()[1]
        self.url = f"{'https' if tls else 'http'}://{address[0]}:{self.port}"
        self.connections = 0
        threading.Thread(target=self._accept, daemon=True).start()

    def next_fault(self) -> Fault:
        return self._faults.pop(0) if len(self._faults) > 1 else self._faults[0]

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                accepted = self._listener.accept()
                self.connections += 1
                threading.Thread(target=self._serve, args=accepted, daemon=True).start()

    def _serve(self, plain: socket.socket, address: tuple[str, int]) -> None:
        # TLS ends without its closing alert, as it does at a cut.
        with suppress(OSError), self._tls.wrap_socket(plain, server_side=True) if self._tls else plain as connection:
            Exchange(connection, address, self)  # type: ignore[arg-type]


def open_refusing_port(stack: ExitStack) -> int:
    """The socket is bound, but does not listen."""
    reservation = stack.enter_context(socket.socket())
    reservation.bind(("127.0.0.1", 0))
    return int(reservation.getsockname()[1])


def open_deaf_port(stack: ExitStack) -> int:
    """The kernel accepts connections, but nothing reads them."""
    return int(stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1])


def open_dead_port(stack: ExitStack, host: str = "127.0.0.1", port: int = 0) -> int:
    """A listener with a full queue ignores further connections, as a machine without power does."""
    address = stack.enter_context(socket.create_server((host, port), backlog=0)).getsockname()
    stack.enter_context(socket.create_connection(address))
    return int(address[1])


def _pace(size: int, bytes_per_second: int) -> Iterator[int]:
    """Yields the sizes of the pieces of a body, each when the slow link has carried the earlier ones."""
    start = time.monotonic()
    for done in range(0, size, _PIECE_BYTES):
        time.sleep(max(0, start + done / bytes_per_second - time.monotonic()))
        yield min(_PIECE_BYTES, size - done)
