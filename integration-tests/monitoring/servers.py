"""Real servers on loopback, and the `trandb` command."""

import json
import os
import re
import socket
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BUILT_SERVER = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/trandb-server"
BINARIES = Path(os.environ.get("TRANDB_SERVER") or BUILT_SERVER).parent
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("TRANDB_")}
# Only a failing test waits this long.
TIMEOUT_SECONDS = 60


def eventually(condition):
    """Waits until `condition` returns a true value, and returns it."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.05)
    return value


def http(method, url, body=None, headers=None):
    """Returns status and body. The status is `None` if nothing listens."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(urllib.request.Request(url, body, headers or {}, method=method), timeout=TIMEOUT_SECONDS) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()
    except urllib.error.URLError:
        return None, b""


def trandb(*arguments):
    command = [BINARIES / "trandb", *arguments]
    return subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)


class Node:
    """A running server."""

    def __init__(self, process, address):
        self.process, self.address, self.url = process, address, f"http://{address}"

    def wait_until_ready(self):
        eventually(lambda: http("GET", f"{self.url}/readyz")[0] == 200)

    def key_url(self, key):
        return f"{self.url}/keys/{urllib.parse.quote(key, safe='')}"

    def put(self, key, value, headers=None):
        assert http("PUT", self.key_url(key), value, headers)[0] == 200

    def put_all(self, keys, text):
        """Writes many keys, a thousand in each transaction."""
        for first in range(0, len(keys), 1000):
            body = json.dumps({"writes": [{"op": "put", "key": key, "text": text} for key in keys[first : first + 1000]]})
            assert http("POST", f"{self.url}/transactions", body.encode(), {"Content-Type": "application/json"})[0] == 200

    def activity(self, query=""):
        return json.loads(http("GET", f"{self.url}/activity?{query}")[1])

    def get(self, key):
        status, body = http("GET", self.key_url(key))
        assert status in (200, 404)
        return body if status == 200 else None

    def by_shard(self, name):
        """Returns the samples of `trandb_shard_{name}`."""
        text = http("GET", f"{self.url}/metrics")[1].decode()
        samples = re.findall(rf'^trandb_shard_{name}{{shard="(\d+)"}} (\d+)$', text, re.MULTILINE)
        return {int(shard): int(number) for shard, number in samples}

    def doctor(self, *arguments):
        """Returns the exit code, and the findings by their codes."""
        ran = trandb("--endpoint", self.url, "--json", "doctor", *arguments)
        assert ran.stdout, ran.stderr
        return ran.returncode, {found["code"]: found for found in json.loads(ran.stdout)["findings"]}

    def kill(self):
        self.process.kill()
        self.process.wait()


class Servers:
    """Starts processes. The `ExitStack` ends them."""

    def __init__(self, stack, folder):
        self.stack, self.folder = stack, folder

    def address(self):
        """Reserves a port: the socket stays bound without listening, so a server can share it."""
        reservation = self.stack.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        return "%s:%d" % reservation.getsockname()

    def spawn(self, *command):
        process = self.stack.enter_context(subprocess.Popen(command, env=ENVIRONMENT))
        self.stack.callback(process.kill)
        return process

    def start(self, *flags):
        address, storage = self.address(), [] if "--data-dir" in flags else ["--in-memory"]
        return Node(self.spawn(BINARIES / "trandb-server", "--listen", address, *storage, *flags), address)

    def restart(self, node):
        """Starts a killed node again, with its flags."""
        node.process = self.spawn(*node.process.args)
        node.wait_until_ready()

    def single(self, *flags):
        node = self.start(*flags)
        node.wait_until_ready()
        return node

    def cluster_of_one(self, name: str, *flags: str) -> Node:
        """Founds a cluster with one shard from the directory of a single server."""
        storage = ["--data-dir", self.folder / "founder", "--shards", "1"]
        single = self.single(*storage)
        single.process.terminate()
        single.process.wait()
        return self.single(*storage, "--name", name, "--peer-listen", self.address(), "--bootstrap-expect", "1", *flags)

    def cluster(self, *flags, shards=4, on_disk=False):
        """Starts n1, n2 and n3 in three zones."""
        peers = [self.address() for _ in range(3)]
        nodes = []
        for name, zone, peer in zip(["n1", "n2", "n3"], "abc", peers):
            own = ["--name", name, "--zone", f"zone-{zone}", "--peer-listen", peer, "--shards", str(shards)]
            own += ["--data-dir", self.folder / name] if on_disk else []
            nodes.append(self.start("--peers", ",".join(peers), "--bootstrap-expect", "3", *own, *flags))
        for node in nodes:
            node.wait_until_ready()
        return nodes
