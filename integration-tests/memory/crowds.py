"""Phases that no call of the model expresses: idle connections, pools, clients that do not read, and slow uploads."""

import math
import select
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from client import MEMORY_FULL, TIMEOUT_SECONDS, Client
from dataset import Dataset
from trial import Phase

LOOSE_PREFIX = "loose-"
"""The prefix of keys that belong to no series."""


@contextmanager
def crowd(phase: Phase, count: int) -> Iterator[list[Client]]:
    """Creates clients that all use the same node.

    They connect directly. Docker's proxy for a published port takes six file descriptors for each connection, and
    may run out of them before the server reaches its limit.
    """
    node = phase.random.choice(phase.trial.nodes)
    phase.trial.crowded_until = max(phase.trial.crowded_until, phase.deadline + 2)
    with ExitStack() as connections:
        yield [connections.enter_context(Client(phase, node, is_direct=True)) for _ in range(count)]


def _is_ready(client: Client, event: int) -> bool:
    if not client.socket:
        return True
    poll = select.poll()
    poll.register(client.socket, event)
    return bool(poll.poll(0))


def idle(phase: Phase, _: Dataset) -> None:
    """Each connection makes one request, and stays open."""
    with crowd(phase, phase.random.choice((2000, 3000, 4500))) as clients:
        for group in phase.steps(len(clients) // 100):
            for client in (members := clients[100 * group : 100 * (group + 1)]):
                client.send("GET", "/limits")
            for client in members:
                client.receive()
        phase.trial.sleep(phase.remaining())


def use_pool(phase: Phase, _: Dataset) -> None:
    """A pool of connections is opened first. Then all of them overwrite one value, which enlarges their buffers."""
    value = b"p" * 60_000
    with crowd(phase, phase.random.choice((400, 2000))) as clients:
        for step in phase.steps(len(clients)):
            clients[step].request("GET", "/keys/absent", also=["key_not_found"])
        for group in phase.steps(len(clients) // 100):
            for client in (members := clients[100 * group : 100 * (group + 1)]):
                client.send("PUT", f"/keys/{LOOSE_PREFIX}pool", value)
            for client in members:
                client.receive(also=[MEMORY_FULL])
        phase.trial.sleep(phase.remaining())


def pipeline(phase: Phase, data: Dataset) -> None:
    """Each client asks for many large responses, and reads none."""
    with crowd(phase, phase.random.choice((50, 400))) as clients:
        for step in phase.steps(len(clients)):
            client, series = clients[step], data.choose(phase)
            path = series.path(phase.random.randrange(series.count)) if step % 4 else f"/values?prefix={series.prefix}"
            client.send("GET", path)
            if client.socket:
                client.socket.setblocking(False)
                with suppress(OSError):
                    client.socket.send(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode() * 500)
        phase.trial.sleep(phase.remaining())


def upload_slowly(phase: Phase, _: Dataset) -> None:
    """All uploads advance together, and complete shortly before the phase ends."""
    size = phase.random.choice((60_000, 1 << 20, 4 << 20))
    value = memoryview(b"u" * size)
    # Together the bodies are twice as large as the container.
    with crowd(phase, min(1000, (2 * phase.trial.plan.mebibytes << 20) // size)) as clients:
        sent: dict[Client, int] = {}
        for number in phase.steps(len(clients)):
            clients[number].send("PUT", f"/keys/{LOOSE_PREFIX}upload-{number}", length=size)
            sent[clients[number]] = 0
        for _step in phase.steps(1000):
            due = math.ceil(size * min(1, (time.monotonic() - phase.began) / (0.8 * phase.seconds)))
            for client in list(sent):
                if _is_ready(client, select.POLLIN):
                    client.receive(also=[MEMORY_FULL])
                    del sent[client]
                elif client.socket and _is_ready(client, select.POLLOUT):
                    client.socket.setblocking(False)
                    with suppress(OSError):
                        sent[client] += client.socket.send(value[sent[client] : due])
                    client.socket.settimeout(TIMEOUT_SECONDS)
            phase.trial.sleep(0.1)
        for client in sent:
            if sent[client] == size:
                client.receive(also=[MEMORY_FULL])
