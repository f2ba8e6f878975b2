"""Servers, transports and waits for the tests."""

import os
import socket
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx

import trandb

ROOT = Path(__file__).resolve().parents[3]
BINARIES = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug"
# Only a failing test waits this long.
TIMEOUT = 120
PATIENT = {
    "timeout": TIMEOUT,
    "connect_timeout": 30,
    "retries": trandb.Retries(count=30, min_delay=0.002, max_delay=0.5),
}
# A drawn `timeout` or `503` would only add waiting.
FAULTS = "unknown=6%,cut=6%,conflict=5%,delay=5%:20ms,seed=7"


def eventually(condition):
    deadline = time.monotonic() + TIMEOUT
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.05)
    return value


def in_parallel(function, arguments):
    arguments = list(arguments)
    with ThreadPoolExecutor(len(arguments)) as threads:
        return list(threads.map(function, arguments))


def command(*arguments, **options):
    """Runs `trandb`, which lies beside the server."""
    program = Path(os.environ["TRANDB_SERVER"]).with_name("trandb")
    return subprocess.run([program, *arguments], check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def reserve_address(stack):
    """The socket stays bound without listening: it refuses connections, and a server can share its port."""
    reservation = stack.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    return f"127.0.0.1:{reservation.getsockname()[1]}"


class Cluster:
    """Three nodes in memory."""

    def __init__(self, stack):
        self.endpoints = [reserve_address(stack) for _ in range(3)]
        peers = [reserve_address(stack) for _ in range(3)]
        self.processes = []
        for number, (address, peer) in enumerate(zip(self.endpoints, peers, strict=True)):
            flags = ["--name", f"n{number}", "--listen", address, "--peer-listen", peer, "--shards", "2"]
            flags += ["--peers", ",".join(peers), "--bootstrap-expect", "3", "--in-memory", "--log", "error"]
            self.processes.append(stack.enter_context(subprocess.Popen([os.environ["TRANDB_SERVER"], *flags])))
            stack.callback(self.processes[-1].kill)
        for endpoint in self.endpoints:
            with trandb.Client(endpoint) as client:
                eventually(client.is_ready)


class Clock:
    """Stands in for the system's clock that counts a suspend. `time.monotonic` and all timeouts run on unchanged."""

    def __init__(self):
        self._real, self._suspended, self.is_stopped = time.clock_gettime, 0, False

    def suspend(self, seconds):
        self._suspended += seconds

    def read(self, kind):
        if kind != getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC):
            return self._real(kind)
        return self._suspended + (0 if self.is_stopped else self._real(kind))


class Network(httpx.AsyncBaseTransport):
    """Records requests, and lets `intercept(request, forward)` decide about each."""

    def __init__(self, intercept=None):
        self.intercept, self.requests = intercept, []
        limits = httpx.Limits(max_connections=None, max_keepalive_connections=0)
        self.real = httpx.AsyncHTTPTransport(verify=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), limits=limits)

    async def handle_async_request(self, request):
        self.requests.append(request)
        forward = self.real.handle_async_request
        return await (self.intercept(request, forward) if self.intercept else forward(request))

    def ids(self):
        return [request.headers["Idempotency-Key"] for request in self.requests if "Idempotency-Key" in request.headers]


def is_acknowledgement(request):
    return b'"acknowledged"' in request.content or b'"receipts"' in request.content


def problem(status, code, headers=None, **fields):
    """Returns an error response of the server."""
    body = {"status": status, "code": code, "outcome": "not_committed", "retryable": status >= 500, **fields}
    return httpx.Response(status, headers={"Content-Type": "application/problem+json", **(headers or {})}, json=body)


async def refuse(request, forward):
    raise httpx.ConnectError("refused by the test")


async def lose_response(request, forward):
    response = await forward(request)
    await response.aread()
    raise httpx.ReadError("lost by the test")


def code_blocks(page, language="python"):
    text = (ROOT / page).read_text()
    return [block.split("```")[0] for block in text.split(f"```{language}\n")[1:]]
