import math
import os
import time
from contextlib import ExitStack

import pytest
from support import BINARIES, PATIENT, Clock, Cluster

from trandb.testing import TestServer

pytest_plugins = ["pytester"]

SERVER = os.environ.get("TRANDB_SERVER") or str(BINARIES / "trandb-server")
for name in [name for name in os.environ if name.startswith("TRANDB_")]:
    del os.environ[name]
os.environ["TRANDB_SERVER"] = SERVER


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
