"""Measures the time from kill -9 of a shard's leader until each client writes again.

Needs node, and starts three nodes with data directories on 127.0.0.1. Each client writes in a loop through its driver,
with all endpoints and the default retries. Only a write that began after the leader's end counts, since the old leader
may have committed an earlier write. Exits with 1 if a goal is missed.
"""

import argparse
import itertools
import json
import math
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import TypeVar

import trandb

HOST = "127.0.0.1"
CLIENTS = Path(__file__).resolve().parents[2]
# The developer's own settings may name real data.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("TRANDB_")}
MEDIAN_SECONDS_MAX, LONGEST_SECONDS_MAX = 0.35, 0.6
CALL_SECONDS = 10
"""The default timeout of all clients."""
STABLE_SECONDS = 2
WAIT_SECONDS_MAX = 60

T = TypeVar("T")


def wait_for(subject: str, poll: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while (result := poll()) is None:
        if time.monotonic() > deadline:
            sys.exit(f"gave up waiting for {subject} after {WAIT_SECONDS_MAX} s")
        time.sleep(0.1)
    return result


def reserve_address(stack: ExitStack) -> str:
    """The socket stays bound without listening: it refuses connections, and a server can share its port."""
    reservation = stack.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind((HOST, 0))
    return f"{HOST}:{reservation.getsockname()[1]}"


class Node:
    """A server that keeps its addresses and its data through restarts."""

    def __init__(self, stack: ExitStack, command: list[str]) -> None:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="trandb-failover-")))
        self.address, self._log = reserve_address(stack), folder / "log"
        self._command = [*command, "--listen", self.address, "--data-dir", str(folder / "data")]
        self._client = stack.enter_context(trandb.Client(self.address, retries=0, use_environment=False))
        self.start()
        stack.callback(self.kill)

    def start(self) -> None:
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(self._command, env=ENVIRONMENT, stdout=log, stderr=log)

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def leadership(self) -> tuple[str, int] | None:
        """Returns the address and the term of the shard's leader, or `None` if the cluster is not healthy."""
        if self._process.poll() is not None:
            sys.exit(f"the node at {self.address} has ended:\n{self._log.read_text()}")
        try:
            status = self._client.cluster()
        except trandb.UnavailableError:
            return None
        if not status["ready"] or any(member["state"] != "up" for member in status["members"]):
            return None
        # Three nodes have one shard by default, so all keys have the same leader.
        (shard,) = (group for group in status["groups"] if group["shard"] is not None)
        addresses = {member["node"]: member["address"] for member in status["members"]}
        return (addresses[shard["leader"]], shard["term"]) if shard["leader"] in addresses else None


def start_cluster(stack: ExitStack, server: str) -> list[Node]:
    peers = [reserve_address(stack) for _ in range(3)]
    command = [server, "--peers", ",".join(peers), "--bootstrap-expect", "3"]
    return [Node(stack, [*command, "--name", f"n{number}", "--peer-listen", peer]) for number, peer in enumerate(peers)]


def find_stable_leader(nodes: list[Node]) -> Node | None:
    """Returns the leader if all nodes name it in the same term, before and after a pause."""
    if (leadership := nodes[0].leadership()) is None:
        return None
    for pause in (0, STABLE_SECONDS):
        time.sleep(pause)
        if any(node.leadership() != leadership for node in nodes):
            return None
    return next(node for node in nodes if node.address == leadership[0])


class Writer:
    """A driver, and the thread that sends it one write after the other."""

    def __init__(self, stack: ExitStack, name: str, command: list[str]) -> None:
        self.name, self.failed_writes = name, 0
        self.outages: list[float] = []
        """The seconds from each kill until the next write."""
        self._successes: list[tuple[float, float]] = []
        """The beginning and the end of each successful write."""
        self._process = subprocess.Popen(command, env=ENVIRONMENT, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._thread = threading.Thread(target=self._write_until_killed)
        self._thread.start()
        stack.enter_context(self._process)
        stack.callback(self._thread.join)
        stack.callback(self._process.kill)

    def _write_until_killed(self) -> None:
        assert self._process.stdin and self._process.stdout
        for id in itertools.count():
            request = {"id": id, "op": "commit", "checks": [], "writes": [{"key": self.name, "value": str(id)}]}
            began_at = time.monotonic()
            try:
                os.write(self._process.stdin.fileno(), f"{json.dumps(request)}\n".encode())
            except BrokenPipeError:
                return
            if not (line := self._process.stdout.readline()).endswith(b"\n"):
                return
            if error := json.loads(line).get("error"):
                self.failed_writes += 1
                print(f"{self.name}: {error['message']}", file=sys.stderr)
                if error["kind"] not in ("failed", "unknown"):
                    return
            else:
                self._successes.append((began_at, time.monotonic()))

    def wait_for_write(self, after: float) -> float:
        """Returns the end of the first successful write that began after `after`."""

        def poll() -> float | None:
            if not self._thread.is_alive():
                sys.exit(f"the driver of {self.name} has failed")
            recent = itertools.takewhile(lambda write: write[0] > after, reversed(self._successes))
            return min((ended_at for _, ended_at in recent), default=None)

        return wait_for(f"a write of {self.name}", poll)


def start_writers(stack: ExitStack, nodes: list[Node], rust_driver: str | None) -> list[Writer]:
    python = [sys.executable, "-B", str(CLIENTS / "python/tests/driver.py")]
    drivers = {
        "Python blocking": [*python, "--sync"],
        "Python asyncio": python,
        "JavaScript": ["node", str(CLIENTS / "javascript/tests/driver.mjs")],
    }
    if rust_driver:
        drivers["Rust"] = [rust_driver]
    flags = ["--endpoints", ",".join(f"http://{node.address}" for node in nodes), "--timeout", str(CALL_SECONDS)]
    return [Writer(stack, name, [*command, *flags]) for name, command in drivers.items()]


def measure_failover(nodes: list[Node], writers: list[Writer]) -> None:
    leader = wait_for("a stable leader", lambda: find_stable_leader(nodes))
    killed_at = time.monotonic()
    leader.kill()
    ended_at = time.monotonic()
    for writer in writers:
        writer.outages.append(writer.wait_for_write(ended_at) - killed_at)
    leader.start()


def report(writer: Writer) -> bool:
    """Prints a row, and returns whether it misses a goal."""
    median, longest = statistics.median(writer.outages), max(writer.outages)
    is_missed = median > MEDIAN_SECONDS_MAX or longest > LONGEST_SECONDS_MAX
    verdict = "MISSED" if is_missed else "reached"
    print(f"{writer.name:32}{median:6.3f}{longest:9.3f}{writer.failed_writes:15}  {verdict}")
    return is_missed


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("just bench client-failover", description=__doc__)
    parser.add_argument("--server", default="trandb-server", help="path of trandb-server")
    parser.add_argument("--kills", type=int, default=50, help="measured kills (default: %(default)s)")
    parser.add_argument("--rust-driver", help="path of trandb-driver; without it the Rust client is left out")
    arguments = parser.parse_args()
    if arguments.kills < 1:
        parser.error("a measurement needs at least 1 kill")
    for program in (arguments.server, arguments.rust_driver, "node"):
        if program is not None and not shutil.which(program):
            parser.error(f"the program {program!r} was not found")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    if sys.platform != "linux":
        sys.exit("the benchmarks need Linux")
    with ExitStack() as stack:
        nodes = start_cluster(stack, arguments.server)
        wait_for("a stable leader", lambda: find_stable_leader(nodes))
        writers = start_writers(stack, nodes, arguments.rust_driver)
        for writer in writers:
            writer.wait_for_write(-math.inf)
        for number in range(1, arguments.kills + 1):
            measure_failover(nodes, writers)
            times = ", ".join(f"{writer.name} {writer.outages[-1]:.3f} s" for writer in writers)
            print(f"kill {number}: {times}", file=sys.stderr)
    print(f"{'Seconds from kill to write':32}median  longest  failed writes")
    print(f"{'goal':32}{MEDIAN_SECONDS_MAX:6.3f}{LONGEST_SECONDS_MAX:9.3f}")
    missed = [report(writer) for writer in writers]
    return 1 if any(missed) else 0


if __name__ == "__main__":
    sys.exit(main())
