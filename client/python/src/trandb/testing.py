"""A real server for tests, which can fail on request."""

import json
import os
import shutil
import subprocess
import tempfile
import time
import urllib.request
from collections import deque
from contextlib import ExitStack, suppress
from dataclasses import replace
from importlib import metadata
from itertools import pairwise
from typing import Any

from ._arguments import check_flags
from ._blocking import Client
from ._client import AsyncClient
from ._clock import Deadline
from ._endpoints import Endpoint
from ._http import Request, Response
from ._runtime import Network, Runtime
from ._settings import FilePath

__all__ = ["TestServer"]

_DEFAULTS: dict[str, Any] = {"use_environment": False}
_START_SECONDS = 60


class TestServer:
    """A process of `trandb-server --testing` on a free port of 127.0.0.1. `close` or the end of `with` ends it.

    Args:
        flags: Further flags of the server.
        faults: Rates of faults, such as `unknown=5%,cut=5%,seed=7`.
        load: A file of keys, as `trandb export` writes it.
        program: The server. The default is the variable `TRANDB_SERVER`, or else the program of the package
            `trandb-server`, or else `trandb-server` in `PATH`.
    """

    __test__ = False

    def __init__(
        self, *flags: FilePath, faults: str | None = None, load: FilePath | None = None, program: FilePath | None = None
    ) -> None:
        command: list[FilePath] = [_find(program), "--testing", "--listen", "127.0.0.1:0", "--log-format", "json"]
        command += [_keep_ready_line(previous, os.fspath(flag)) for previous, flag in pairwise(["", *flags])]
        command += ["--testing-faults", faults] if faults else []
        command += ["--load", load] if load else []
        # The developer's own settings must not reach it: one may name real data, and a client's token stops it.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("TRANDB_")}
        self._faults: deque[str] = deque()
        with ExitStack() as stack:
            # A file without a name needs no cleanup, which the exit of a forked child would run too.
            self._log = log = stack.enter_context(tempfile.TemporaryFile())
            self._process = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            stack.callback(self._process.wait)
            stack.callback(self._process.kill)
            _kill_with_this_process(self._process.pid, stack)
            self.url = self._wait_until_ready()
            """The endpoint, such as `http://127.0.0.1:40123`."""
            self._stack = stack.pop_all()

    def client(self, **options: Any) -> Client:
        """Returns a new client, which is closed with the server. `options` are those of `Client`."""
        client = Client(self.url, **_DEFAULTS | options)
        self._add_injector(client._inner, options)
        self._stack.callback(client.close)
        return client

    def async_client(self, **options: Any) -> AsyncClient:
        """Returns a new client for `async with`."""
        client = AsyncClient(self.url, **_DEFAULTS | options)
        self._add_injector(client, options)
        return client

    def inject(self, *faults: str) -> None:
        """Queues faults, such as `cut` or `outcome=unknown,committed=no`.

        Each hits the next request that can have it, of the clients that this object has made without `transport`.
        """
        self._faults.extend(faults)

    def reset(self, *, reload: bool = False) -> None:
        """Removes all keys and queued faults. With `reload` it writes the loaded keys again."""
        check_flags(reload=reload)
        self._faults.clear()
        url = f"{self.url}/testing/reset{'?reload=true' if reload else ''}"
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, b"", _START_SECONDS).close()

    def log(self) -> str:
        """Returns the server's log so far, with one JSON object a line."""
        # A plain read would move the position at which the server writes.
        file = self._log.fileno()
        return os.pread(file, os.fstat(file).st_size, 0).decode(errors="replace")

    def close(self) -> None:
        self._faults.clear()
        self._stack.close()

    def __enter__(self) -> "TestServer":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _add_injector(self, client: AsyncClient, options: dict[str, Any]) -> None:
        new_runtime = client._sender.new_runtime

        def with_injector() -> Runtime:
            runtime = new_runtime()
            runtime.network = _Injector(runtime.network, self._faults)
            return runtime

        if "transport" not in options:
            client._sender.new_runtime = with_injector

    def _wait_until_ready(self) -> str:
        deadline = time.monotonic() + _START_SECONDS
        while self._process.poll() is None and time.monotonic() < deadline:
            for line in self.log().splitlines(keepends=True):
                if line.startswith("{") and line.endswith("\n"):
                    record = json.loads(line)
                    fields = record.get("fields", record)
                    if fields.get("message") == "ready":
                        return f"{'https' if fields.get('tls') else 'http'}://{fields['address']}"
            time.sleep(0.01)
        raise RuntimeError(f"trandb-server did not become ready:\n{self.log()}")


def _keep_ready_line(previous: object, flag: str) -> str:
    """Extends the filter of `--log`, which could hide the line that names the server's address."""
    return f"{flag},trandb_server::run=info" if previous == "--log" or flag.startswith("--log=") else flag


def _kill_with_this_process(pid: int, stack: ExitStack) -> None:
    """Lets a shell kill `pid` if this process ends before `stack` is closed. The end closes the shell's input."""
    command = ["/bin/sh", "-c", 'trap "" HUP; read -r line; kill -KILL "$0"', str(pid)]
    # Some images have no shell.
    with suppress(FileNotFoundError):
        shell = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        stack.enter_context(shell)
        stack.callback(shell.kill)


def _find(program: FilePath | None) -> str:
    name = os.fspath(program or os.environ.get("TRANDB_SERVER") or _find_packaged() or "trandb-server")
    if found := shutil.which(name):
        return found
    raise FileNotFoundError(
        f"the program {name!r} was not found. Install the package trandb-server from the files of a TranDB release, "
        "put trandb-server into PATH, or set TRANDB_SERVER to its path"
    )


def _find_packaged() -> str | None:
    """Returns the server of the package `trandb-server`. It is not in `PATH` unless the environment is activated."""
    with suppress(metadata.PackageNotFoundError):
        package = metadata.distribution("trandb-server")
        # `pip install --target` moves the program to `bin`, but records the place that it had before.
        files = ["bin/trandb-server", *(str(file) for file in package.files or [] if file.name == "trandb-server")]
        return next(filter(None, (shutil.which(str(package.locate_file(file))) for file in files)), None)
    return None


class _Injector(Network):
    """A network that adds queued faults to requests. It keeps no idle connection, so nothing has to close it."""

    def __init__(self, network: Network, faults: deque[str]) -> None:
        self._network, self._faults = network, faults
        network.close()

    async def exchange(
        self, endpoint: Endpoint, request: Request, deadline: Deadline, database: str | None
    ) -> Response:
        async def send_with(fault: str) -> Response:
            faulty = replace(request, headers={**request.headers, "Trandb-Test": fault})
            return await self._network.exchange(endpoint, faulty, deadline, database)

        # An acknowledgement comes at any time, so it must not take a fault away from the test's own request.
        if request.is_auxiliary:
            return await send_with("none")
        with suppress(IndexError):
            response = await send_with(fault := self._faults.popleft())
            if response.status != 400 or not _is_impossible(response.body):
                return response
            self._faults.appendleft(fault)
        return await self._network.exchange(endpoint, request, deadline, database)


def _is_impossible(problem: bytes) -> bool:
    """Whether the server has refused a valid fault, because this request cannot have it."""
    return not problem or b"only a write" in problem
