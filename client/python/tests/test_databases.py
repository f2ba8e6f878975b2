"""A client stays with its database, and encrypts its token for other machines."""

import asyncio
import os
import pickle
import signal
import subprocess
from uuid import uuid4

import httpx
import pytest
from support import PATIENT, TIMEOUT, Network, eventually, lose_response, problem, refuse, reserve_address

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


def test_background_work_and_copies_stay_with_the_database(lose_volume):
    with trandb.Client(lose_volume.address, **PATIENT) as db:
        watch, lock = db.watch_key("k"), db.lock("lock", ttl=3 * TIMEOUT)
        lose_volume()
        with pickle.loads(pickle.dumps(db)) as copy:
            for call in [lambda: watch.next(TIMEOUT), lambda: db.stale().get("k"), lambda: copy.add("k"), lock.renew]:
                with pytest.raises(trandb.WrongDatabaseError):
                    call()


def start_worker(db, kind, function):
    if kind == "every":
        return trandb.every(db, "report", 1, function)
    queue = (trandb.Queue if isinstance(db, trandb.Client) else trandb.AsyncQueue)(db, "jobs")
    return queue.work(lambda tx, job: function(tx), concurrency=2)


@pytest.mark.parametrize("kind", ["queue", "every"])
def test_a_worker_ends_at_another_database(lose_volume, kind, caplog):
    with trandb.Client(lose_volume.address, **PATIENT) as db:
        db.get("k")
        worker = start_worker(db, kind, lambda tx: None)
        lose_volume()
        with pytest.raises(trandb.WrongDatabaseError):
            worker.wait(TIMEOUT)
        assert worker.stop() and "has stopped: 421 wrong_database" in caplog.text


@pytest.mark.anyio
@pytest.mark.parametrize("kind", ["queue", "every"])
async def test_an_async_worker_ends_at_another_database(server, kind):
    async with trandb.AsyncClient(server.url, **PATIENT, database=16 * "0") as db:
        with pytest.raises(trandb.WrongDatabaseError):
            await start_worker(db, kind, lambda tx: None).wait(TIMEOUT)


@pytest.mark.parametrize("kind", ["queue", "every"])
def test_a_worker_outlasts_the_refusal_of_another_client(server, db, kind):
    runs = []
    trandb.Queue(db, "jobs").push(1)
    with server.client(**PATIENT, database=16 * "0") as stranger:
        worker = start_worker(db, kind, lambda tx: (runs.append(tx), stranger.get("k")))
        eventually(lambda: len(runs) > 1)
        assert worker.stop() and worker.wait(0)


@pytest.mark.anyio
@pytest.mark.parametrize("name", ["get", "stat", "watch"])
async def test_concurrent_first_reads_stay_with_one_database(server, other, name):
    async def delay_first(request, forward):
        if request is network.requests[0]:
            await db.get("k")
            request.url = request.url.copy_with(port=httpx.URL(other.url).port)
        return await forward(request)

    network = Network(delay_first)
    async with trandb.AsyncClient(server.url, **PATIENT, transport=network) as db:
        with pytest.raises(trandb.WrongDatabaseError):
            await getattr(db, name)("k")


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


def test_a_silent_write_outlasts_the_refusal_of_its_hedge(server, other, rival, hedges):
    async def pause_first(request, forward):
        if is_for(server, request):
            await refused.wait()
        response = await forward(request)
        if is_for(other, request):
            statuses.append(response.status_code)
            asyncio.get_running_loop().call_later(0.2, refused.set)
        return response

    refused, statuses = asyncio.Event(), []
    options = {"retries": 0, "database": rival.cluster()["database"]}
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


@pytest.mark.parametrize("name", ["add", "abort", "session"])
def test_a_read_precedes_the_first_write(server, rival, name):
    network, id = Network(), rival.cluster()["database"]
    with trandb.Client(server.url, **PATIENT, transport=network) as db:
        getattr(db, name)(*{"add": ["n"], "abort": [uuid4()], "session": []}[name])
        db.add("n")
    first, *rest = network.requests
    assert (first.method, first.url.path, first.headers[HEADER]) == ("GET", "/limits", "?")
    assert {request.headers[HEADER] for request in rest} == {id}


def test_a_client_that_has_its_database_reads_nothing_first(server, rival):
    network = Network()
    for database in ["any", rival.cluster()["database"]]:
        with trandb.Client(server.url, **PATIENT, database=database, transport=network) as db:
            db.add("n")
    assert "GET" not in [request.method for request in network.requests]


def test_a_server_that_names_no_database_is_asked_once(server):
    async def drop_header(request, forward):
        response = await forward(request)
        del response.headers[HEADER]
        return response

    network = Network(drop_header)
    with trandb.Client(server.url, **PATIENT, transport=network) as db:
        assert [db.add("n"), db.add("n")] == [1, 2]
    assert [request.url.path for request in network.requests].count("/limits") == 1
    assert {request.headers[HEADER] for request in network.requests} == {"?"}


async def be_unready(request, forward):
    return problem(503, "not_ready")


@pytest.mark.parametrize("fault", [lose_response, refuse, be_unready])
def test_a_write_does_not_happen_if_its_read_fails(server, fault):
    network = Network(fault)
    with trandb.Client(server.url, **PATIENT | {"retries": 1}, transport=network) as db:
        for _ in range(2):
            with pytest.raises(trandb.UnavailableError, match=r"after 2 attempts.*the write did not happen"):
                db.add("n")
    assert [request.url.path for request in network.requests] == 4 * ["/limits"]


def test_a_stranger_at_the_address_of_a_member_shares_no_write(stack, cluster, hedges):
    """Only the refusals of the stranger arrive in time."""

    async def delay_stranger(request, forward):
        response = await forward(request)
        if request.url.netloc.decode() == address and response.is_success:
            await response.aclose()
            await asyncio.sleep(TIMEOUT)
        return response

    address = cluster.endpoints[0]
    cluster.processes[0].kill()
    cluster.processes[0].wait()
    start_empty(stack, address)
    with trandb.Client(cluster.endpoints, **PATIENT, transport=Network(delay_stranger)) as db:
        assert db.add("n") == 1
    with trandb.Client(address, **PATIENT) as stranger:
        assert stranger.get("n") is None


def test_a_balancer_before_two_databases_applies_a_write_once(server, other, rival, hedges):
    """The first request goes to the other database, whose response is late."""

    async def balance(request, forward):
        if request is network.requests[0]:
            request.url = request.url.copy_with(port=httpx.URL(other.url).port)
            await (await forward(request)).aread()
            has_arrived.set()
            await asyncio.sleep(TIMEOUT)
        await has_arrived.wait()
        return await forward(request)

    network, has_arrived = Network(balance), asyncio.Event()
    with trandb.Client(server.url, **PATIENT, transport=network) as db:
        assert db.add("n") == 1
    assert rival.get_value("n") == b"1" and other.client(**PATIENT).get("n") is None


def test_a_first_write_passes_a_paused_node_under_another_name(cluster, connect, hedges):
    cluster.processes[0].send_signal(signal.SIGSTOP)
    endpoints = [endpoint.replace("127.0.0.1", "[::ffff:127.0.0.1]") for endpoint in cluster.endpoints]
    assert connect(endpoints, retries=30)("add", "n") == 1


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
