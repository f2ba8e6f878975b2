"""A keep-alive connection that counts each response, and fails on any refusal that is not documented."""

import json
import random
import select
import socket
import time
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPResponse, IncompleteRead

from containers import Node
from trial import Failure, Phase

TIMEOUT_SECONDS = 30
# A refusal is named by its code and its reason.
MEMORY_FULL = "memory_full"
OVERLOADED = ("overloaded", "overloaded/in_flight_full", "overloaded/outcomes_full", "overloaded/too_many_snapshots")
CLUSTER_CODES = ("shard_unavailable", "lock_timeout", "outcome_unknown")
STATUSES = {MEMORY_FULL: 507, "cursor_expired": 410, "cluster_conflict": 409, "outcome_unknown": 504}
STATUSES |= {"key_not_found": 404, "transaction_too_large": 413}


@dataclass(frozen=True)
class Reply:
    kind: str
    """`ok`, `closed`, or the name of a refusal."""
    body: bytes = b""

    @property
    def ok(self) -> bool:
        return self.kind == "ok"


def _is_readable(connection: socket.socket) -> bool:
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(0))


class Client:
    """Without `node`, each new connection goes to any serving node. A direct client avoids the published port."""

    def __init__(self, phase: Phase, node: Node | None = None, is_direct: bool = False) -> None:
        self._is_direct = is_direct
        self._phase, self._trial, self._only_node = phase, phase.trial, node
        self._connection: HTTPConnection | None = None
        self._request = ""

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = None

    @property
    def socket(self) -> socket.socket | None:
        return self._connection.sock if self._connection else None

    def request(self, method: str, path: str, body: bytes = b"", also: Collection[str] = ()) -> Reply:
        """`also` has the codes that this request may get beside those that any request may get."""
        self.send(method, path, body)
        return self.receive(also)

    def send(self, method: str, path: str, body: bytes = b"", length: int | None = None) -> None:
        """Sends a request. With a `length`, the caller sends the rest of the body."""
        self._trial.sleep(0)
        # A server that is short of memory closes idle connections.
        if self.socket and _is_readable(self.socket):
            self.close()
        if not (self._connection and self.socket and (self._only_node or self._node.is_serving)):
            self.close()
            self._node: Node = self._only_node or random.choice([node for node in self._trial.nodes if node.is_serving])
            self._stops, self._is_new = self._node.stops, True
            # The port of a killed node is free for other programs.
            if not self._node.is_serving:
                self._stops = -1
                return
            host, port = (self._node.address, 8080) if self._is_direct else ("127.0.0.1", self._node.port)
            self._connection = HTTPConnection(host, port, timeout=TIMEOUT_SECONDS)
        self._request = f"{method} {path[:60]} at {self._node.name} ({self._connection.host}:{self._connection.port})"
        headers = {"Content-Type": "application/json", "Content-Length": str(length or len(body))}
        # The server may refuse a request before it has read the body. `receive` judges the connection.
        with suppress(OSError):
            self._connection.request(method, path, body or None, headers)

    def receive(self, also: Collection[str] = ()) -> Reply:
        try:
            response = self._read_head()
            return self._judge(response.status, response.read(), also)
        except (OSError, HTTPException) as error:
            return self._judge_closing(error)

    def drain(self, seconds: float, also: Collection[str], may_break: bool = False) -> Reply:
        """Discards a streamed response until it ends or `seconds` have passed, and closes the connection."""
        deadline, stream = time.monotonic() + seconds, self.socket
        try:
            with self._read_head() as response:
                if response.status != 200:
                    return self._judge(response.status, response.read(), also)
                with suppress(TimeoutError):
                    while stream and (left := deadline - time.monotonic()) > 0:
                        if self.socket:
                            stream.settimeout(left)
                        if not response.read1(1 << 20):
                            break
            return self._count("ok")
        except (OSError, HTTPException) as error:
            is_broken = may_break and isinstance(error, IncompleteRead | ConnectionError) and not self._is_new
            return self._count("broken_stream") if is_broken else self._judge_closing(error)
        finally:
            self.close()

    def _read_head(self) -> HTTPResponse:
        if not (self._connection and self.socket):
            raise ConnectionRefusedError
        response = self._connection.getresponse()
        self._is_new = False
        return response

    def _judge(self, status: int, body: bytes, also: Collection[str]) -> Reply:
        if status < 300:
            return self._count("ok", body)
        problem = json.loads(body) if body.startswith(b"{") else {}
        code = problem.get("code", "")
        kind = f"{code}/{problem['reason']}" if problem.get("reason") else code
        is_allowed = kind in OVERLOADED or code in also or (code in CLUSTER_CODES and len(self._trial.nodes) > 1)
        if not is_allowed or status != STATUSES.get(code, 503):
            raise Failure(f"{self._request} got an undocumented refusal: {status} {body[:500]!r}")
        self._count(kind)
        # A refusal may leave a part of the request unsent.
        self.close()
        return Reply(code, body)

    def _judge_closing(self, error: Exception) -> Reply:
        self.close()
        was_stopped = self._node.stops != self._stops or not self._node.is_serving
        is_crowded = time.monotonic() < self._trial.crowded_until
        if was_stopped or (is_crowded and (self._is_new or isinstance(error, ConnectionError))):
            return self._count("closed")
        raise Failure(f"{self._request} got no response: {error!r}")

    def _count(self, kind: str, body: bytes = b"") -> Reply:
        self._trial.count(self._phase.name, kind)
        return Reply(kind, body)
