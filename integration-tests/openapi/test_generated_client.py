"""A client that openapi-python-client generates from /openapi.json, against a real server."""

import importlib
import subprocess
import sys
from io import BytesIO
from pathlib import Path
from types import SimpleNamespace
from uuid import uuid4

import httpx
import pytest
from trandb.testing import TestServer


@pytest.fixture(scope="module")
def server():
    with TestServer() as server:
        yield server


@pytest.fixture(scope="module")
def description(server):
    return httpx.get(f"{server.url}/openapi.json", trust_env=False)


@pytest.fixture(scope="module")
def package(description, tmp_path_factory):
    folder = tmp_path_factory.mktemp("client")
    (folder / "openapi.json").write_bytes(description.content)
    flags = ["--path", "openapi.json", "--meta", "none", "--output-path", "generated", "--fail-on-warning"]
    subprocess.run(["openapi-python-client", "generate", *flags], cwd=folder, check=True)
    sys.path.append(str(folder))
    return importlib.import_module("generated")


class Api:
    """Calls the generated operations, and remembers which."""

    def __init__(self, package, url):
        files = Path(package.__file__).parent.glob("api/*/[a-z]*.py")
        self.modules = {it.stem: importlib.import_module(f"generated.api.{it.parent.name}.{it.stem}") for it in files}
        self.models = importlib.import_module("generated.models")
        self.types = importlib.import_module("generated.types")
        self.client = package.Client(url, raise_on_unexpected_status=True, httpx_args={"trust_env": False})
        self.called = set()

    def __call__(self, name, status, *path, **arguments):
        """Calls an operation and its twin with HEAD. Returns the parsed body and the headers."""
        for called in sorted({name, f"{name.rstrip('_')}_head"} & self.modules.keys(), reverse=True):
            response = self.modules[called].sync_detailed(*path, client=self.client, **arguments)
            assert response.status_code == status, (called, response.content)
            self.called.add(called)
            if called == name:
                result = SimpleNamespace(body=response.parsed, headers=response.headers)
        assert isinstance(result.body, self.models.Problem) == (status >= 400)
        return result

    def file(self, data):
        return self.types.File(BytesIO(data))


@pytest.fixture
def api(package, server):
    server.reset()
    api = Api(package, server.url)
    with api.client:
        yield api


def call_keys(api):
    etag = api("put", 200, "user/1", body=api.file(b"\xffAda"), if_none_match="*", ttl=600).headers["etag"]
    assert api("get", 200, "user/1").body.payload.read() == b"\xffAda"
    api("get", 304, "user/1", if_none_match=etag)
    assert api("append", 200, "user/1", body=api.file(b"!"), if_match=etag).body.payload.read() == b"\xffAda!"
    once = str(uuid4())
    assert [api("add", 200, "n", body=5, idempotency_key=once).body.payload.read() for _ in "12"] == [b"5", b"5"]
    assert api("max_", 200, "n", body=7).body.payload.read() == b"7"
    api("set_ttl", 204, "n", ttl=600)
    api("persist", 204, "user/1")
    assert [(it.key, bool(it.ttl)) for it in api("list_", 200).body.keys] == [("n", True), ("user/1", False)]
    assert [it.version is None for it in api("get_many", 200, key=["n", "none"]).body.values] == [False, True]
    assert api("count", 200, prefix="user/").body.count == 1
    api("delete", 204, "n")
    assert api("delete_many", 200, prefix="user/").body.deleted == 1
    assert api("create_watch_ticket", 200, prefix="user/").body.ticket
    # A watch that begins never ends, and the generated client waits for the end.
    assert api("watch", 410, after="AQEBAA").body.code == "cursor_expired"


def call_transactions(api):
    models, used = api.models, uuid4()
    put = models.TransactionWrite(op=models.TransactionWriteOp.PUT, key="k", text="v")
    committed = api("commit", 200, body=models.TransactionRequest(id=used, writes=[put])).body
    reads = [models.TransactionRead(key="k"), models.TransactionRead(prefix="k")]
    found, page = api("commit", 200, body=models.TransactionRequest(reads=reads)).body.reads
    assert found.version == page.values[0].version == committed.versions["k"]
    assert api("transaction_status", 200, used).body.outcome == "committed"
    assert api("abort_transaction", 200, uuid4()).body.outcome == "not_committed"
    assert api("list_claims", 200).body.claims == []

    snapshot = api("open_snapshot", 200, body=models.SnapshotRequest(prefix="k")).body.snapshot
    session = api("open_session", 200, body=models.SessionRequest(ttl=600)).body.session
    api("put", 200, "k", body=api.file(b"new"), trandb_session=session)
    assert api("renew_session", 200, session).body.ttl == 600
    assert [(it.session, it.key) for it in api("list_sessions", 200).body.sessions] == [(session, "k")]
    assert [it.snapshot for it in api("list_snapshots", 200).body.snapshots] == [snapshot]
    api("close_session", 204, session)
    api("get", 404, "k")
    assert api("get", 200, "k", snapshot=snapshot).body.payload.read() == b"v"
    api("end_snapshot", 204, snapshot)


def call_operation(api):
    for name in ("activity", "backup", "diagnostics", "livez", "metrics", "openapi", "readyz", "slow"):
        assert api(name, 200).body
    assert api("limits", 200).body.key_bytes_max == 1024
    assert api("cluster", 200).body.clustered is False
    # The server runs alone.
    for name, query in (
        ("remove_member", {"member": "n1"}),
        ("transfer", {"to": "n1"}),
        ("set_replicas", {"count": 3}),
        ("set_leader_zone", {"zone": "a"}),
        ("reshard", {"count": 8}),
        ("recover", {"dead": ["n1"]}),
    ):
        assert api(name, 409, body={}, **query).body.code == "cluster_conflict"
    assert api("plan_recovery", 409, dead=["n1"]).body.code == "cluster_conflict"
    api("reset", 204)


def test_each_operation_is_generated_and_works(api, description):
    call_keys(api)
    call_transactions(api)
    call_operation(api)
    assert api.called == api.modules.keys()
    assert len(api.called) == sum(map(len, description.json()["paths"].values()))


def test_failed_conditions_are_problems(api):
    version = api("put", 200, "k", body=api.file(b"")).headers["etag"].strip('"')
    assert api("put", 412, "k", body=api.file(b""), if_none_match="*").body.current_version == version
    check = api.models.TransactionCheck(key="k", version=None)
    conflict = api("commit", 409, body=api.models.TransactionRequest(checks=[check])).body
    assert (conflict.code, conflict.outcome, conflict.failed[0].actual) == ("conflict", "not_committed", version)


def test_each_error_response_is_parsed(api, description):
    """Parses a real problem under each status that has a body, since few of them can be provoked."""
    problem = api("get", 404, "none").body.to_dict()
    names = {name.replace("_", ""): module for name, module in api.modules.items()}
    for methods in description.json()["paths"].values():
        for operation in (it for method, it in methods.items() if method != "head"):
            module = names[operation["operationId"].replace("_", "")]
            with_body = [int(status) for status, response in operation["responses"].items() if "content" in response]
            errors = [status for status in with_body if status >= 400]
            assert errors
            for status in errors:
                parsed = module._parse_response(client=api.client, response=httpx.Response(status, json=problem))
                assert isinstance(parsed, api.models.Problem), (module.__name__, status)
