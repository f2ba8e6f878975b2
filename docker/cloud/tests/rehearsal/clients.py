"""HTTP clients, and the load that they put on a cluster."""

import http.client
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import count

from ..waiting import wait_until

WRITERS = 4
WRITES_MAX = 50_000
PAUSE_SECONDS = 0.02
WRITES_AFTER_PHASE = 100


class Client:
    """A client that sends each request on a new connection. `files` is the directory of its certificates."""

    def __init__(self, port, files=None, token=None):
        self.port, self.context = port, None
        self.headers = {"Authorization": f"Bearer {token}"} if token else {}
        if files:
            self.context = ssl.create_default_context(cafile=files / "ca.pem")
            self.context.load_cert_chain(files / "client.pem", files / "client.key")

    def send(self, host, path, method="GET", body=None):
        """Returns the body of a response with the status 200, and otherwise None."""
        if self.context:
            connection = http.client.HTTPSConnection(host, self.port, timeout=10, context=self.context)
        else:
            connection = http.client.HTTPConnection(host, self.port, timeout=10)
        try:
            with closing(connection):
                connection.request(method, path, body, self.headers)
                response = connection.getresponse()
                return response.read() if response.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None

    def wait_for(self, host, path):
        wait_until(lambda: self.send(host, path) is not None, f"{path} of {host}")


class Load:
    """Writes new keys through the platform's load balancer. A failed write is sent again to the next target."""

    def __init__(self, platform):
        self.platform = platform
        self.acknowledged = {}
        self.report = []
        self._waits, self._failures = [], []
        self._turns = count()
        self._stopping = False

    def __enter__(self):
        self._pool = ThreadPoolExecutor(WRITERS)
        self._writers = [self._pool.submit(self._write_keys, writer) for writer in range(WRITERS)]
        return self

    def __exit__(self, *_):
        self._stopping = True
        self._pool.shutdown()
        for writer in self._writers:
            writer.result()

    def _write_keys(self, writer):
        for number in range(writer, WRITES_MAX, WRITERS):
            if self._stopping:
                return
            began = time.monotonic()
            wait_until(lambda number=number: self._stopping or self._put(number), f"write {number}")
            self._waits.append((writer, time.monotonic() - began))
            time.sleep(PAUSE_SECONDS)

    def _put(self, number):
        key, value = f"key-{number}", f"value {number}"
        if targets := sorted(self.platform.targets):
            target = targets[next(self._turns) % len(targets)]
            if self.platform.client.send(target, f"/keys/{key}", "PUT", value) is not None:
                self.acknowledged[key] = value
                return True
        self._failures.append(key)
        return False

    @contextmanager
    def phase(self, name):
        """Measures a change. The phase ends when all writers have made progress after it."""
        self._waits, self._failures = [], []
        yield
        changed = len(self._waits)

        def has_progress():
            writers = [writer for writer, _ in self._waits[changed:]]
            return len(writers) >= WRITES_AFTER_PHASE and len(set(writers)) == WRITERS

        wait_until(has_progress, f"writes after: {name}")
        longest = max(seconds for _, seconds in self._waits)
        counts = f"{len(self._waits):5} writes, {len(set(self._failures)):3} sent again"
        self.report.append(f"{name:<20} {counts}, longest wait {longest:5.2f} s")
