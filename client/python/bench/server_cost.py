"""Compares the server's CPU time per call of the Python client with Valkey's per call of redis-py.

Needs valkey-server, and starts both servers on 127.0.0.1. The servers have one core, and eight client processes with
default settings share another core. A transaction reads one key and writes two. Exits with 1 if a goal is missed.
"""

import argparse
import functools
import multiprocessing
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis
from cost import HOST, VALUE, report
from failover import ENVIRONMENT, reserve_address, wait_for

import trandb

GOALS = {"get": 1.0, "put": 1.25, "add": 1.25, "transaction": 1.0}
CLIENTS = 8
KEYS_PER_CLIENT = 100

Calls = dict[str, Callable[[str], object]]


@functools.cache
def connect_to_trandb(address: str) -> Calls:
    def read_and_write(key: str, tx: trandb.Transaction) -> None:
        tx.get(key)
        tx.put(key, VALUE)
        tx.put(f"{key}-copy", VALUE)

    db = trandb.Client(address, use_environment=False)
    return {
        "get": db.get,
        "put": lambda key: db.put(key, VALUE),
        "add": lambda key: db.add(f"{key}-count"),
        "transaction": lambda key: db.transaction(functools.partial(read_and_write, key)),
    }


@functools.cache
def connect_to_valkey(address: str) -> Calls:
    def read_and_write(key: str, pipeline: Any) -> None:
        pipeline.get(key)
        pipeline.multi()
        pipeline.set(key, VALUE)
        pipeline.set(f"{key}-copy", VALUE)

    db = redis.Redis.from_url(f"redis://{address}")
    return {
        "get": db.get,
        "put": lambda key: db.set(key, VALUE),
        "add": lambda key: db.incr(f"{key}-count"),
        "transaction": lambda key: db.transaction(functools.partial(read_and_write, key), key),
    }


@dataclass(frozen=True)
class Server:
    pid: int
    address: str
    connect: Callable[[str], Calls]

    def cpu_microseconds(self) -> float:
        threads = Path(f"/proc/{self.pid}/task").glob("*/schedstat")
        return sum(int(thread.read_text().split()[0]) for thread in threads) / 1000

    def repeat(self, name: str, count: int) -> None:
        """Makes calls in a client process, which has its own keys."""
        call, prefix = self.connect(self.address)[name], os.getpid()
        for number in range(count):
            call(f"{prefix}-{number % KEYS_PER_CLIENT}")


def start_servers(stack: ExitStack, program: str) -> list[Server]:
    def start(address: str, connect: Callable[[str], Calls], *command: str) -> Server:
        def is_listening() -> bool | None:
            with suppress(OSError), socket.create_connection((HOST, int(address.split(":")[1]))):
                return True
            return None

        process = stack.enter_context(subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.DEVNULL))
        stack.callback(process.kill)
        wait_for(command[0], is_listening)
        return Server(process.pid, address, connect)

    ours, theirs = reserve_address(stack), reserve_address(stack)
    folder = stack.enter_context(tempfile.TemporaryDirectory())
    flags = ["--bind", HOST, "--port", theirs.split(":")[1], "--save", "", "--dir", folder]
    return [
        start(ours, connect_to_trandb, program, "--listen", ours, "--in-memory", "--log", "error"),
        start(theirs, connect_to_valkey, "valkey-server", *flags),
    ]


@dataclass(frozen=True)
class Bench:
    servers: list[Server]
    clients: list[ProcessPoolExecutor]

    def measure_round(self, name: str, calls: int) -> tuple[float, float]:
        """Loads the servers in the order A B B A, and returns the microseconds per call of each server.

        A server's time counts during the whole round, so it includes the work that the server defers.
        """
        before = [server.cpu_microseconds() for server in self.servers]
        for side in (0, 1, 1, 0):
            for result in [client.submit(self.servers[side].repeat, name, calls) for client in self.clients]:
                result.result()
        ours, theirs = (self.servers[side].cpu_microseconds() - before[side] for side in (0, 1))
        return ours / (2 * calls * CLIENTS), theirs / (2 * calls * CLIENTS)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("just bench server-cost", description=__doc__)
    parser.add_argument("--server", default="trandb-server", help="path of trandb-server")
    parser.add_argument("--calls", type=int, default=256, help="calls of a client in a turn (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=8, help="measured rounds (default: %(default)s)")
    parser.add_argument(
        "--warm-up",
        type=float,
        default=10,
        help="seconds of writes until the server drops outcomes as fast as it adds them (default: %(default)s)",
    )
    parser.add_argument("--only", choices=GOALS, help="measure only this call")
    arguments = parser.parse_args()
    if arguments.calls < 1 or arguments.rounds < 2:
        parser.error("a measurement needs at least 1 call and 2 rounds")
    for program in (arguments.server, "valkey-server"):
        if not shutil.which(program):
            parser.error(f"the program {program!r} was not found")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    if sys.platform != "linux":
        sys.exit("the benchmarks need Linux")
    missed = []
    # The servers inherit the first core, and the clients the last.
    cores = os.sched_getaffinity(0)
    with ExitStack() as stack:
        os.sched_setaffinity(0, [min(cores)])
        servers = start_servers(stack, arguments.server)
        os.sched_setaffinity(0, [max(cores)])
        context = multiprocessing.get_context("spawn")
        bench = Bench(servers, [stack.enter_context(ProcessPoolExecutor(1, context)) for _ in range(CLIENTS)])
        bench.measure_round("put", KEYS_PER_CLIENT)
        print(f"{'Server CPU time per call, in microseconds':42}TranDB    Valkey  ratio (quartiles)    goal")
        for name in [arguments.only] if arguments.only else GOALS:
            warm_at = time.monotonic() + (0 if name == "get" else arguments.warm_up)
            while time.monotonic() < warm_at:
                bench.measure_round(name, arguments.calls)
            rounds = [bench.measure_round(name, arguments.calls) for _ in range(arguments.rounds)]
            missed.append(report(name, rounds, GOALS[name]))
    return 1 if any(missed) else 0


if __name__ == "__main__":
    sys.exit(main())
