import asyncio
import inspect
import math
import os
import ssl
import time
from contextlib import ExitStack

import httpx
import pytest
from support import BINARIES, PATIENT, Clock, Cluster

import trandb
from trandb.testing import TestServer

pytest_plugins = ["pytester"]

SERVER = os.environ.get("TRANDB_SERVER") or str(BINARIES / "trandb-server")
for name in [name for name in os.environ if name.startswith("TRANDB_")]:
    del os.environ[name]
os.environ["TRANDB_SERVER"] = SERVER
STUBBED = ("connections", "hedges", "http", "leaders", "networks", "outcomes")


@pytest.fixture(scope="session")
def shared_server():
    with TestServer("--shards", "4") as server:
        yield server


@pytest.fixture
def server(shared_server):
    shared_server.reset()
    return shared_server


@pytest.fixture
def db(server):
    with server.client(**PATIENT) as client:
        yield client


@pytest.fixture
def rival(server):
    """A second client, which injected faults do not reach."""
    with server.client(**PATIENT, transport=None) as client:
        yield client


@pytest.fixture
def cluster():
    with ExitStack() as stack:
        yield Cluster(stack)


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    monkeypatch.setattr(time, "clock_gettime", clock.read)
    return clock


@pytest.fixture
def no_proxy(monkeypatch):
    """Lets clients acknowledge slow responses too, which a loaded machine has at random."""
    monkeypatch.setattr("trandb._attempts._PROXY_TIMEOUT_MIN", math.inf)


@pytest.fixture(autouse=True)
def silence(monkeypatch):
    """Turns hedges off, since a loaded machine would add requests at random. `test_hedges.py` replaces this."""
    monkeypatch.setattr("trandb._clock._SILENCE_SECONDS", math.inf)


@pytest.fixture(autouse=True)
def any_database(request, monkeypatch):
    """Turns off the read before a first write, in the modules whose stubs expect the write as their first request."""
    if request.module.__name__.removeprefix("test_") in STUBBED:
        monkeypatch.setenv("TRANDB_DATABASE", "any")
        monkeypatch.setitem(trandb.testing._DEFAULTS, "database", "any")


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.fixture(params=["blocking", "asyncio", "transport"])
def connect(request, stack):
    """Returns a function that makes a client. That is a function of a method's name and arguments."""
    loop = asyncio.new_event_loop()
    stack.callback(loop.close)

    def finish(result):
        return loop.run_until_complete(result) if inspect.isawaitable(result) else result

    def make(endpoints, **options):
        if request.param == "transport":
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            if "ca_cert" in options:
                tls.load_verify_locations(options.pop("ca_cert"))
            options["transport"] = httpx.AsyncHTTPTransport(verify=tls)
            stack.callback(lambda: finish(options["transport"].aclose()))
        client = (trandb.Client if request.param == "blocking" else trandb.AsyncClient)(
            endpoints, **PATIENT | {"retries": 0} | options
        )
        stack.callback(lambda: finish(client.close()))
        return lambda name, *arguments: finish(getattr(client, name)(*arguments))

    return make
