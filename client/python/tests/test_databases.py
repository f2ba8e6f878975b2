"""A client stays with its database, and encrypts its token for other machines."""

import asyncio
import os
import pickle
import signal
import subprocess
from uuid import uuid4

import httpx
import pytest
from support import PATIENT, TIMEOUT, Network, eventually, lose_response, reserve_address

import trandb
from trandb.testing import TestServer

HEADER = "Trandb-Database"


@pytest.fixture
def hedges(monkeypatch, silence):
    monkeypatch.setattr("trandb._clock._SILENCE_SECONDS", 0.05)


@pytest.fixture(scope="module")
def other():
    """A second database, which must stay empty."""
    with TestServer() as server:
        yield server
        assert server.client(**PATIENT).count() == 0


def start_empty(stack, address):
    command = [os.environ["TRANDB_SERVER"], "--in-memory", "--listen", address, "--log", "error"]
    process = stack.enter_context(subprocess.Popen(command))
    stack.callback(process.kill)
    with trandb.Client(address) as client:
        eventually(client.is_ready)
    return process


@pytest.fixture
def lose_volume(stack):
    """A function that replaces the server at its `address` with an empty one."""

    def replace():
        process.kill()
        process.wait()
        start_empty(stack, replace.address)

    replace.address = reserve_address(stack)
    process = start_empty(stack, replace.address)
    return replace


def is_for(server, request):
    return request.url.port == httpx.URL(server.url).port


def test_a_server_that_has_lost_its_volume_is_refused(connect, lose_volume):
    call = connect(lose_volume.address, retries=30)
    assert call("get", "paid") is None
    lose_volume()
    for name in ["add", "get", "stat", "watch", "try_lock"]:
        with pytest.raises(trandb.WrongDatabaseError, match="wrong_database") as raised:
            call(name, "paid")
        assert "attempts" not in str(raised.value) and not raised.value.retryable
    assert connect(lose_volume.address)("add", "paid") == 1


def test_background_work_and_copies_stay_with_the_database(lose_volume, caplog):
    with trandb.Client(lose_volume.address, **PATIENT) as db:
        watch, lock = db.watch_key("k"), db.lock("lock", ttl=3 * TIMEOUT)
        trandb.Queue(db, "jobs").work(lambda tx, job: None)
        lose_volume()
        with pickle.loads(pickle.dumps(db)) as copy:
            for call in [lambda: watch.next(TIMEOUT), lambda: db.stale().get("k"), lambda: copy.add("k"), lock.renew]:
                with pytest.raises(trandb.WrongDatabaseError):
                    call()
        eventually(lambda: "will try again: 421 wrong_database" in caplog.text)


def test_a_lease_ends_at_the_first_refusal(server, other, caplog):
    async def redirect_renewals(request, forward):
        if request.url.path.endswith("/renew"):
            request.url = request.url.copy_with(port=httpx.URL(other.url).port)
        return await forward(request)

    network = Network(redirect_renewals)
    with trandb.Client(server.url, **PATIENT, transport=network) as db:
        db.session(ttl=6)
        eventually(lambda: "is lost: 421 wrong_database" in caplog.text)
    assert sum(request.url.path.endswith("/renew") for request in network.requests) == 1


def test_a_reset_keeps_the_database(server, db):
    db.add("n")
    server.reset()
    assert db.add("n") == 1


def test_a_client_learns_its_database_from_any_response(server):
    network = Network()
    with trandb.Client(server.url, **PATIENT, transport=network) as db:
        assert db.get("missing") is None
        id = db.cluster()["database"]
        db.add("n")
    assert [request.headers[HEADER] for request in network.requests] == ["?", id, id, id]


def test_an_id_selects_the_database(connect, server, other, db, monkeypatch):
    id = db.cluster()["database"]
    assert connect([other.url, server.url], database=id)("add", "n") == 1
    assert connect([other.url, server.url], database=id)("stat", "n").size == 1
    monkeypatch.setenv("TRANDB_DATABASE", id)
    with pytest.raises(trandb.WrongDatabaseError):
        connect(other.url)("add", "n")


def test_any_accepts_each_database(connect, lose_volume):
    call = connect(lose_volume.address, database="any")
    call("add", "n")
    lose_volume()
    assert call("add", "n") == 1


@pytest.mark.parametrize("database", ["", "orders", "?", "0123456789abcdef\n"])
def test_an_invalid_database_is_refused(database):
    with pytest.raises(trandb.InvalidArgumentError, match="16 hex digits"):
        trandb.Client(database=database)


@pytest.mark.parametrize("retries", [0, 1])
def test_an_outage_beside_another_database_is_an_outage(connect, stack, db, other, retries):
    call = connect([reserve_address(stack), other.url], database=db.cluster()["database"], retries=retries)
    with pytest.raises(trandb.UnavailableError, match=r"no connection.*wrong_database") as raised:
        call("add", "n")
    assert raised.value.code is None


@pytest.mark.parametrize("knows_id", [False, True])
def test_a_silent_write_outlasts_the_refusal_of_its_hedge(server, other, rival, hedges, knows_id):
    async def pause_first(request, forward):
        if is_for(server, request):
            await refused.wait()
        response = await forward(request)
        if is_for(other, request):
            statuses.append(response.status_code)
            asyncio.get_running_loop().call_later(0.2, refused.set)
        return response

    refused, statuses = asyncio.Event(), []
    options = {"retries": 0, "database": rival.cluster()["database"] if knows_id else None}
    with trandb.Client([server.url, other.url], **PATIENT | options, transport=Network(pause_first)) as db:
        assert db.add("n") == 1
    assert statuses == [421]


def test_a_hedge_outlasts_the_refusal_of_the_silent_attempt(server, other, rival, hedges):
    async def answer_in_turn(request, forward):
        if is_for(other, request):
            await hedged.wait()
            response = await forward(request)
            asyncio.get_running_loop().call_later(0.2, refused.set)
            return response
        hedged.set()
        await refused.wait()
        return await forward(request)

    hedged, refused = asyncio.Event(), asyncio.Event()
    options = {"retries": 0, "database": rival.cluster()["database"], "transport": Network(answer_in_turn)}
    with trandb.Client([other.url, server.url], **PATIENT | options) as db:
        assert db.get("n") is None


def test_another_database_never_settles_a_first_write(server, other, rival):
    def cut_first(request, forward):
        return lose_response(request, forward) if is_for(server, request) else forward(request)

    network, id = Network(cut_first), uuid4()
    with trandb.Client([server.url, other.url], **PATIENT | {"retries": 0}, transport=network) as db:
        for _ in range(2):
            with pytest.raises(trandb.UnknownOutcomeError, match="wrong_database"):
                db.add("n", id=id)
        for ask in (db.abort, db.outcome):
            with pytest.raises((trandb.UnknownOutcomeError, trandb.UnavailableError)):
                ask(id)
        network.intercept = None
        assert db.abort(id) == "committed"
    headers = {request.headers[HEADER] for request in network.requests if is_for(other, request)}
    assert headers == {f"at {server.url.removeprefix('http://')}"} and rival.get_value("n") == b"1"


def test_a_first_write_goes_on_if_its_database_is_known(server):
    """Two names of a single server stand for two proxies. The response to the first attempt names the database."""

    async def fail_once(request, forward):
        network.intercept, request.headers["Trandb-Test"] = None, "outcome=unknown"
        return await forward(request)

    network = Network(fail_once)
    endpoints = [server.url, server.url.replace("127.0.0.1", "localhost")]
    with trandb.Client(endpoints, **PATIENT | {"retries": 0}, transport=network) as db:
        assert db.add("n") == 1
    assert network.requests[1].url.host == "localhost" and len(network.ids()) == 2


def test_a_first_write_passes_a_paused_node(connect, cluster, hedges):
    cluster.processes[0].send_signal(signal.SIGSTOP)
    assert connect(cluster.endpoints, retries=30)("add", "n") == 1


@pytest.mark.parametrize(
    ("host", "scheme"),
    [(host, "https") for host in ["db", "10.0.0.1", "[fd00::1]", "localhost.example", "127.example", "mylocalhost"]]
    + [(host, "http") for host in ["localhost", "db.LOCALHOST", "127.0.0.1", "127.8.9.1", "[::1]"]],
)
def test_a_token_makes_https_the_default_for_other_machines(host, scheme, monkeypatch):
    assert repr(trandb.Client(f"{host}:80", token="secret")) == f"<trandb client of {scheme}://{host}:80>"
    assert "https" not in repr(trandb.Client(f"{host}:80")) + repr(trandb.Client(f"http://{host}:80", token="secret"))
    monkeypatch.setenv("TRANDB_TOKEN", "secret")
    assert f"{scheme}://" in repr(trandb.Client(f"{host}:80"))


def test_tls_at_a_plain_server_names_the_way_out(connect, server):
    with pytest.raises(trandb.UnavailableError, match=f"write {server.url},"):
        connect(server.url.replace("http:", "https:"), token="secret")("put", "k", "")


def test_the_variables_of_clients_do_not_stop_a_test_double(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TRANDB_TOKEN", "secret")
    monkeypatch.setenv("TRANDB_DATABASE", 16 * "0")
    with TestServer() as server:
        assert server.client(**PATIENT).add("n") == 1
    assert not any(tmp_path.iterdir())
