"""Stores the files that a release writes, so that the tests of all later releases can open them.

    python3 integration-tests/releases/record.py RELEASE FOLDER

FOLDER has the programs `trandb-server` and `trandb` of that release, and Python must import that release's `trandb`.
The result is `RELEASE.tar.gz` beside this script:

    single/             the data directory of a single server
    n1/, n2/, n3/       the data directories of a cluster
    all.backup          a backup of the cluster
    all.jsonl           an export of the cluster
    archive/            a continuous backup of the cluster, across a resharding
    mirror/             the data directory of a single server that mirrors the cluster
    r1/, r2/            the data directories of a cluster that was recovered from r1; r2 has returned with a checkpoint
    tokens.jsonl        one token, which may read `k/`
    expected.json       what the release has read from its databases, and its responses to writes with ids

All processes are killed in the end, so each directory needs its log. The script needs Linux and GNU tar.
"""

import base64
import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection, HTTPMessage
from pathlib import Path
from urllib.parse import quote
from uuid import uuid4

PROTOCOLS = {"77a65ac": 6, "a10e4ed": 11, "11a1cf2f": 12, "7c92d88c": 13, "0156cf43": 14}
"""The newest protocol version of each release. It stands for the features of the release."""

SESSIONS, COPIES, PARTITIONS, CHECKPOINTS = 9, 11, 12, 13
COMPACT_OUTCOMES = QUEUES = 14

TRANSACTION = "0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2"
THIRTY_YEARS = 30 * 365 * 86_400
FIRST_PORT = 25_710


@dataclass(frozen=True)
class Server:
    port: int

    def send(self, method: str, path: str, body: bytes = b"", **headers: str) -> tuple[bytes, HTTPMessage]:
        connection = HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            connection.request(method, path, body, {name.replace("_", "-"): it for name, it in headers.items()})
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        if response.status >= 300:
            raise OSError(f"{method} {path}: {response.status} {content!r}")
        return content, response.headers

    def put(self, key: str, value: bytes, **headers: str) -> None:
        self.send("PUT", key_path(key), value, **headers)

    def post(self, path: str, body: object) -> bytes:
        return self.send("POST", path, json.dumps(body).encode(), content_type="application/json")[0]

    def read_all(self) -> dict[str, object]:
        keys: dict[str, object] = {}
        for row in json.loads(self.send("GET", "/keys?limit=1000")[0])["keys"]:
            value, headers = self.send("GET", key_path(row["key"]))
            ttl = int(headers["ttl"]) if "ttl" in headers else None
            keys[row["key"]] = {"value": base64.b64encode(value).decode(), "etag": headers["etag"], "ttl": ttl}
        return keys


def key_path(key: str) -> str:
    return f"/keys/{quote(key, safe='')}"


def wait_for(condition: Callable[[], object]) -> None:
    for _ in range(1_200):
        with suppress(OSError):
            if condition():
                return
        time.sleep(0.1)
    raise TimeoutError("a condition did not hold within two minutes")


class Recorder:
    def __init__(self, protocol: int, programs: Path, folder: Path, processes: ExitStack) -> None:
        self._protocol = protocol
        self._programs = programs
        self._folder = folder
        self._processes = processes
        self._servers: dict[str, subprocess.Popen[bytes]] = {}
        self._retries: defaultdict[Server, list[object]] = defaultdict(list)

    def record(self) -> dict[str, object]:
        partitions = ["--partition=tenant/*/"] if self._protocol >= PARTITIONS else []
        single = self._start_server("single", 0, *partitions)
        peers = [f"127.0.0.1:{FIRST_PORT + 10 * number + 1}" for number in (1, 2, 3)]
        founding = [f"--peers={','.join(peers)}", "--bootstrap-expect=3", "--shards=2", *partitions]
        nodes = [
            self._start_server(f"n{n}", n, f"--name=n{n}", f"--zone=z{n}", f"--peer-listen={peer}", *founding)
            for n, peer in enumerate(peers, 1)
        ]
        cluster = nodes[0]
        for server in (single, *nodes):
            self._wait_until_ready(server)
        for server in (single, cluster):
            self._write_before_snapshots(server)
        for name in ("single", "n1", "n2", "n3"):
            self._wait_for_snapshot(name)
        mirror = self._start_copies(cluster) if self._protocol >= COPIES else None
        if self._protocol >= PARTITIONS:
            self._run(cluster, "cluster", "leader-zone", "z1")
        sessions = [self._write_after_snapshots(server) for server in (single, cluster)]
        (self._folder / "all.backup").write_bytes(cluster.send("GET", "/backup")[0])
        (self._folder / "all.jsonl").write_bytes(self._run(cluster, "export"))
        if mirror:
            wait_for(lambda: mirror.send("GET", "/keys/last"))
        if self._protocol >= CHECKPOINTS:
            self._recover_a_cluster()
        # The follower syncs its archive, and all replicas apply their logs.
        time.sleep(3)
        token = self._run(cluster, "token", "new", "--name=app", "--read=k/", "--append=tokens.jsonl")
        return {
            "recorded_at": int(time.time()),
            "transaction": TRANSACTION,
            "token": token.decode().strip(),
            "single": {"keys": single.read_all(), "session": sessions[0], "retries": self._retries[single]},
            "cluster": {"keys": cluster.read_all(), "session": sessions[1], "retries": self._retries[cluster]},
        }

    def _start(self, program: str, *arguments: str) -> subprocess.Popen[bytes]:
        process = subprocess.Popen([self._programs / program, *arguments], cwd=self._folder)
        self._processes.callback(process.wait)
        self._processes.callback(process.kill)
        return process

    def _start_server(self, directory: str, number: int, *flags: str) -> Server:
        port = FIRST_PORT + 10 * number
        flags = (f"--listen=127.0.0.1:{port}", f"--data-dir={directory}", "--log=error", *flags)
        self._servers[directory] = self._start("trandb-server", *flags)
        return Server(port)

    def _kill(self, *directories: str) -> None:
        for directory in directories:
            self._servers[directory].kill()
            self._servers[directory].wait()

    def _recover_a_cluster(self) -> None:
        """The cluster then has the keys `before` and `after`. Only the checkpoint of r2 has the key `lost`."""
        peers = [f"127.0.0.1:{FIRST_PORT + 10 * number + 1}" for number in (5, 6, 7)]

        def start(n: int) -> Server:
            flags = [f"--name=n{n}", f"--peer-listen={peers[n - 1]}", f"--peers={','.join(peers)}"]
            return self._start_server(f"r{n}", 4 + n, *flags, "--bootstrap-expect=3", "--shards=1")

        nodes = [start(n) for n in (1, 2, 3)]
        for node in nodes:
            self._wait_until_ready(node)
        nodes[0].put("before", b"b")
        time.sleep(1)
        self._kill("r1")
        wait_for(lambda: nodes[1].send("PUT", "/keys/lost", b"l"))
        self._kill("r2", "r3")
        shutil.rmtree(self._folder / "r3")
        wait_for(partial(start(1).send, "GET", "/cluster"))
        time.sleep(3)
        self._run(nodes[0], "cluster", "recover", "n2", "n3", "--yes")
        wait_for(lambda: nodes[0].send("PUT", "/keys/after", b"a"))
        self._wait_until_ready(start(2))
        wait_for((self._folder / "r2/checkpoints/1/FORMAT").exists)

    def _run(self, server: Server, *arguments: str) -> bytes:
        command = [str(self._programs / "trandb"), f"--endpoint=http://127.0.0.1:{server.port}", *arguments]
        return subprocess.run(command, cwd=self._folder, check=True, stdout=subprocess.PIPE).stdout

    def _wait_until_ready(self, server: Server) -> None:
        wait_for(lambda: server.send("GET", "/readyz"))

    def _wait_for_snapshot(self, directory: str) -> None:
        # Stream 65534 is the identity of a node.
        snapshots = self._folder / directory / "snapshots"
        wait_for(lambda: any(not path.name.startswith("65534-") for path in snapshots.glob("*.snapshot")))

    def _start_copies(self, cluster: Server) -> Server:
        """Starts a continuous backup and a mirror, and splits the shards that they follow. Returns the mirror."""
        mirror = self._start_server("mirror", 4)
        self._wait_until_ready(mirror)
        source = f"--endpoint=http://127.0.0.1:{cluster.port}"
        self._start("trandb", source, "backup", "--follow", "archive")
        self._start("trandb", source, "mirror", f"--to=http://127.0.0.1:{mirror.port}")
        wait_for(lambda: any(self._folder.glob("archive/*/.*.changes")))
        wait_for(lambda: mirror.send("GET", "/keys/large"))
        self._run(cluster, "cluster", "reshard", "4")
        return mirror

    def _write_before_snapshots(self, server: Server) -> None:
        for number in range(40):
            server.put(f"k/{number}", f"v{number}".encode())
            server.put(f"tenant/{number % 5}/{number}", b"of a partition")
        server.put("ключ / %+", bytes(range(256)))
        server.put("empty", b"")
        server.put("large", b"x" * 300_000)
        server.put("expiring/early", b"e", ttl=str(THIRTY_YEARS))
        if self._protocol >= COMPACT_OUTCOMES:
            self._write_with_ids(server, "once/early")
        if self._protocol >= QUEUES:
            script = Path(__file__).with_name("fill_queue.py")
            subprocess.run([sys.executable, script, f"127.0.0.1:{server.port}"], check=True)
        # These writes exceed the size at which the server replaces its log by shard snapshots.
        for _ in range(80):
            server.put("gone", bytes(1 << 20))

    def _write_with_ids(self, server: Server, key: str) -> None:
        """Makes each write that has a compact outcome. A second run of any of them would change the key."""
        path = key_path(key)
        for method, target, body in [("PUT", path, "1"), ("DELETE", path, ""), ("POST", f"{path}/add", "7")]:
            id = str(uuid4())
            content, headers = server.send(method, target, body.encode(), idempotency_key=id)
            response = {"text": content.decode(), "etag": headers["etag"]}
            self._retries[server].append({"method": method, "target": target, "body": body, "id": id, **response})

    def _write_after_snapshots(self, server: Server) -> str | None:
        """Returns the session that owns the key `of-session`, if the release has sessions."""
        server.send("DELETE", "/keys/gone")
        server.send("POST", "/keys/counter/add", b"42")
        server.send("POST", key_path("k/1") + "/append", b"+")
        server.put("expiring/late", b"e", ttl=str(THIRTY_YEARS))
        writes: list[object] = [{"op": "put", "key": f"t/{number}", "text": "t"} for number in range(12)]
        server.post("/transactions", {"id": TRANSACTION, "writes": [*writes, {"op": "delete", "key": "k/2"}]})
        if self._protocol >= COMPACT_OUTCOMES:
            self._write_with_ids(server, "once/late")
        session = None
        if self._protocol >= SESSIONS:
            session = str(json.loads(server.post("/sessions", {"ttl": 86_400}))["session"])
            server.put("of-session", b"s", trandb_session=session)
        server.put("last", b"l")
        return session


def main(release: str, programs: str) -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        with ExitStack() as processes:
            expected = Recorder(PROTOCOLS[release], Path(programs).resolve(), folder, processes).record()
        (folder / "expected.json").write_text(json.dumps(expected))
        # Most bytes are zeros. As holes they cost nothing to unpack.
        for path in [*folder.glob("**/log/*"), *folder.glob("*/RESERVE")]:
            subprocess.run(["fallocate", "--dig-holes", path], check=True)
        archive = Path(__file__).resolve().with_name(f"{release}.tar.gz")
        subprocess.run(["tar", "--format=gnu", "--numeric-owner", "-Sczf", archive, "-C", folder, "."], check=True)


if __name__ == "__main__":
    if len(sys.argv) != 3 or sys.argv[1] not in PROTOCOLS:
        sys.exit(__doc__)
    main(*sys.argv[1:])
