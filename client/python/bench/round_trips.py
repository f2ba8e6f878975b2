"""Counts the round trips between nodes that a call of the default Python client waits for.

Starts three nodes with data directories on 127.0.0.1. They reach each other through relays that delay all bytes, so a
call's time divided by the relays' round trip is its count. A transfer reads two keys, and then writes both. If etcd is
installed, it gets the same calls at its nodes in turn, as from its own client. Exits with 1 if a goal is missed.
"""

import argparse
import asyncio
import base64
import itertools
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

import httpx
from failover import ENVIRONMENT, HOST, reserve_address, wait_for

import trandb

GOALS = {1: {"put": 1.2, "transfer": 2.2}, 16: {"put": 1.2, "transfer": 3.6}}
"""The most round trips of each call, by the number of shards."""
NODES = 3
WARM_UP_SECONDS = 12
"""The time in which the leaders spread over the nodes, and the client finds them."""

Calls = dict[str, Callable[[list[str]], object]]
"""Each call gets two keys."""


class Relays:
    """Delays connections by half a round trip in each direction. Its thread ends with the process."""

    def __init__(self, round_trip: float) -> None:
        self._delay, self._loop = round_trip / 2, asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def open(self, target: str) -> str:
        """Returns the address of a new relay to `target`."""
        start = asyncio.start_server(partial(self._relay, int(target.rpartition(":")[2])), HOST, 0)
        server = asyncio.run_coroutine_threadsafe(start, self._loop).result()
        return f"{HOST}:{server.sockets[0].getsockname()[1]}"

    async def _relay(self, port: int, from_caller: asyncio.StreamReader, to_caller: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            from_target, to_target = await asyncio.open_connection(HOST, port)
            await asyncio.gather(self._copy(from_caller, to_target), self._copy(from_target, to_caller))
        to_caller.close()

    async def _copy(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        def deliver(data: bytes) -> None:
            if not sink.is_closing():
                sink.write(data)

        with suppress(OSError):
            while data := await source.read(1 << 16):
                self._loop.call_later(self._delay, deliver, data)
        await asyncio.sleep(self._delay)
        sink.close()


def start_node(stack: ExitStack, program: str, flags: dict[str, object]) -> None:
    folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="trandb-round-trips-"))
    command = [program, f"--data-dir={folder}/data", *(f"--{name}={value}" for name, value in flags.items())]
    environment = {name: value for name, value in ENVIRONMENT.items() if not name.startswith("ETCD_")}
    process = subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    stack.callback(stack.enter_context(process).kill)


def wait_until_ready(url: str) -> None:
    def poll() -> bool | None:
        with suppress(httpx.TransportError):
            return http.get(url).is_success or None
        return None

    with httpx.Client(trust_env=False) as http:
        wait_for(url, poll)


def start_trandb(stack: ExitStack, relays: Relays, server: str, shards: int) -> Calls:
    endpoints, peers = ([reserve_address(stack) for _ in range(NODES)] for _ in range(2))
    delayed = [relays.open(peer) for peer in peers]
    shared = {"peers": ",".join(delayed), "bootstrap-expect": NODES, "shards": shards}
    for node in range(NODES):
        addresses = {"listen": endpoints[node], "peer-listen": peers[node], "peer-advertise": delayed[node]}
        start_node(stack, server, {"name": f"n{node}", **addresses, **shared})
    for endpoint in endpoints:
        wait_until_ready(f"http://{endpoint}/readyz")
    db = stack.enter_context(trandb.Client(endpoints, use_environment=False))

    def transfer(keys: list[str], tx: trandb.Transaction) -> None:
        tx.get_many(keys)
        for key in keys:
            tx.put(key, "1")

    return {
        "put": lambda keys: db.put(keys[0], "1"),
        "get": lambda keys: db.get(keys[0]),
        "transfer": lambda keys: db.transaction(partial(transfer, keys)),
    }


def start_etcd(stack: ExitStack, relays: Relays) -> Calls:
    endpoints, peers = ([f"http://{reserve_address(stack)}" for _ in range(NODES)] for _ in range(2))
    delayed = [f"http://{relays.open(peer)}" for peer in peers]
    members = ",".join(f"n{node}={url}" for node, url in enumerate(delayed))
    for node in range(NODES):
        for_clients = {"listen-client-urls": endpoints[node], "advertise-client-urls": endpoints[node]}
        for_peers = {"listen-peer-urls": peers[node], "initial-advertise-peer-urls": delayed[node]}
        start_node(stack, "etcd", {"name": f"n{node}", "initial-cluster": members, **for_clients, **for_peers})
    for endpoint in endpoints:
        wait_until_ready(f"{endpoint}/health")
    http, turns = stack.enter_context(httpx.Client(trust_env=False)), itertools.cycle(endpoints)

    def post(route: str, **body: object) -> Any:
        return http.post(f"{next(turns)}/v3/kv/{route}", json=body).raise_for_status().json()

    def encode(text: str) -> str:
        return base64.b64encode(text.encode()).decode()

    def transfer(keys: list[str]) -> None:
        rows = [{"key": encode(key)} for key in keys]
        header = post("txn", success=[{"request_range": row} for row in rows])["header"]
        unchanged = {"target": "MOD", "result": "LESS", "mod_revision": int(header["revision"]) + 1}
        puts = [{"request_put": {**row, "value": encode("1")}} for row in rows]
        if not post("txn", compare=[{**row, **unchanged} for row in rows], success=puts).get("succeeded"):
            sys.exit("etcd has refused a transfer")

    return {
        "put": lambda keys: post("put", key=encode(keys[0]), value=encode("1")),
        "get": lambda keys: post("range", key=encode(keys[0])),
        "transfer": transfer,
    }


def measure(calls: Calls, round_trip: float, count: int) -> dict[str, float]:
    """Returns the mean round trips of each call. A median would hide a minority of forwarded calls."""
    warm_at = time.monotonic() + WARM_UP_SECONDS
    while time.monotonic() < warm_at:
        calls["put"](["warm-up"])

    def count_round_trips(name: str, number: int) -> float:
        # The messages that follow the previous call's response must not delay this call.
        # A fixed pause could make the calls coincide with the nodes' periodic work.
        time.sleep(random.Random(number).uniform(3, 5) * round_trip)
        began_at = time.monotonic()
        calls[name]([f"payer-{number}", f"payee-{number}"])
        return (time.monotonic() - began_at) / round_trip

    return {name: statistics.mean(count_round_trips(name, number) for number in range(count)) for name in calls}


def report(system: str, counts: dict[str, float], goals: dict[str, float]) -> bool:
    """Prints the rows of a system, and returns whether one misses its goal."""
    missed = [name for name, goal in goals.items() if counts[name] > goal]
    for name, count in counts.items():
        verdict = f"{goals[name]:6.1f}  {'MISSED' if name in missed else 'reached'}" if name in goals else ""
        print(f"{system:22}{name:10}{count:5.2f}{verdict}", flush=True)
    return bool(missed)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("just bench round-trips", description=__doc__)
    parser.add_argument("--server", default="trandb-server", help="path of trandb-server")
    parser.add_argument("--calls", type=int, default=36, help="measured calls in each row (default: %(default)s)")
    parser.add_argument("--round-trip-ms", type=int, default=60, help="delay of the relays (default: %(default)s)")
    arguments = parser.parse_args()
    if min(arguments.calls, arguments.round_trip_ms) < 1:
        parser.error("--calls and --round-trip-ms must be at least 1")
    if not shutil.which(arguments.server):
        parser.error(f"the program {arguments.server!r} was not found")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    if sys.platform != "linux":
        sys.exit("the benchmarks need Linux")
    round_trip = arguments.round_trip_ms / 1000
    relays, is_missed = Relays(round_trip), False
    print(f"{'Round trips between nodes':32} mean  goal")
    for shards, goals in GOALS.items():
        with ExitStack() as stack:
            counts = measure(start_trandb(stack, relays, arguments.server, shards), round_trip, arguments.calls)
        is_missed |= report(f"TranDB, --shards {shards}", counts, goals)
    if shutil.which("etcd"):
        with ExitStack() as stack:
            report("etcd", measure(start_etcd(stack, relays), round_trip, arguments.calls), {})
    else:
        print("etcd is not installed")
    return int(is_missed)


if __name__ == "__main__":
    sys.exit(main())
