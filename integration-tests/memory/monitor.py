"""Watches the memory, the liveness and the metrics of the nodes."""

import time
from contextlib import closing
from http.client import HTTPConnection, HTTPException

from containers import Node
from trial import Failure, Trial

HANG_SECONDS = 15
"""A container at its limit may thrash for minutes before the kernel kills it."""
STORED, STORED_MAX = "trandb_stored_bytes", "trandb_stored_max_bytes"


def probe(node: Node, path: str) -> bytes | None:
    """Returns the body of a successful response on a new connection."""
    try:
        with closing(HTTPConnection("127.0.0.1", node.port, timeout=5)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.read() if response.status == 200 else None
    except (OSError, HTTPException):
        return None


def await_ready(trial: Trial, node: Node) -> None:
    seconds = 60 * trial.plan.scale
    trial.wait_until(lambda: probe(node, "/readyz") is not None, seconds, f"{node.name} has not become ready")
    node.is_serving = True


def read_metrics(trial: Trial, node: Node) -> bool:
    """Updates the node's metrics of bytes and connections. Returns whether the node has responded."""
    if not node.is_serving or (body := probe(node, "/metrics")) is None:
        return False
    samples = (line.rpartition(" ") for line in body.decode().splitlines() if line.startswith("trandb_"))
    node.metrics = {name: float(value) for name, _, value in samples if name.endswith(("_bytes", "_connections"))}
    trial.highest_stored = max(trial.highest_stored, node.metrics[STORED])
    return True


def measure_fullness(trial: Trial) -> tuple[float, float]:
    """Returns the stored share of the memory limit at the fullest serving node, and that limit in bytes."""
    trial.wait_until(
        lambda: [node for node in trial.nodes if read_metrics(trial, node)], 30, "no node has sent metrics"
    )
    known = [node.metrics for node in trial.nodes if node.is_serving and node.metrics]
    return max((metrics[STORED] / metrics[STORED_MAX], metrics[STORED_MAX]) for metrics in known)


def watch_memory(trial: Trial, node: Node) -> None:
    while True:
        pid, taken = node.pid, node.anonymous_bytes()
        if taken is None and pid is not None and pid == node.pid:
            raise Failure(f"{node.name} has ended")
        trial.highest_memory = max(trial.highest_memory, taken or 0)
        trial.sleep(0.02)


def watch_liveness(trial: Trial, node: Node) -> None:
    last_alive = time.monotonic()
    while True:
        if not node.is_serving or probe(node, "/livez") is not None:
            last_alive = time.monotonic()
            read_metrics(trial, node)
        elif time.monotonic() - last_alive > HANG_SECONDS:
            raise Failure(f"{node.name} hangs: /livez has not responded for {HANG_SECONDS} s")
        trial.sleep(0.5)
