"""Cases of networks that only Python has. `integration-tests/networks` has those of all clients."""

import json
import pickle
import socket
import ssl
import subprocess
import sys
import threading
from contextlib import ExitStack, suppress

import anyio
import httpx
import pytest
from support import PATIENT, TIMEOUT, Network, command, eventually, problem, reserve_address

import trandb
from trandb import Check, Write
from trandb.testing import TestServer

UNFRAMED = b'HTTP/1.0 200 OK\r\nETag: "e1-1"\r\nContent-Type: application/octet-stream\r\n\r\nvalue'
FRAMED = UNFRAMED.replace(b"\r\n", b"\r\nContent-Length: 5\r\n", 1)
ONCE = PATIENT | {"retries": 0}
BUILT_IN = pytest.mark.parametrize("connect", ["blocking", "asyncio"], indirect=True)
TRANSPORT = pytest.mark.parametrize("connect", ["transport"], indirect=True)


@pytest.fixture(scope="module")
def certs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tls")
    command("certs", "certs", "--host", "db.invalid", "--host", "127.0.0.1", cwd=folder)
    return folder / "certs"


@pytest.fixture(scope="module")
def tls_server(certs):
    flags = ["--tls-cert", certs / "server.pem", "--tls-key", certs / "server.key", "--allowed-hosts", "db.invalid"]
    with TestServer(*flags) as server:
        yield server


def port_of(url):
    return int(url.rsplit(":", 1)[1])


def resolve_to(monkeypatch, *ports):
    """Gives every name these ports of the loopback interface as its addresses."""
    rows = [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("127.0.0.1", port)) for port in ports]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: rows)


def dead_port(stack):
    """A listener with a full queue ignores further connections."""
    address = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0)).getsockname()
    stack.enter_context(socket.create_connection(address))
    return address[1]


def serve(stack, respond, count=1, host="127.0.0.1", family=socket.AF_INET):
    """Calls `respond` with each of `count` connections. Returns the port."""
    listener = stack.enter_context(socket.create_server((host, 0), family=family))

    def run():
        for _ in range(count):
            with suppress(OSError), listener.accept()[0] as connection:
                respond(connection)

    threading.Thread(target=run, daemon=True).start()
    return listener.getsockname()[1]


def respond_and_close(connection, response=FRAMED):
    connection.recv(65536)
    connection.sendall(response)


@pytest.mark.parametrize(
    ("call", "version", "result"),
    [
        (("get_value", "k"), "e1-2", b"1234"),
        (("add", "k"), "e1-1", 1234),
        (("add", "k"), "e1-2", None),
        (("append", "k", "4"), "e1-1", b"1234"),
        (("append", "k", "4"), "e1-2", None),
    ],
)
def test_a_value_without_a_length_is_read_again(connect, stack, call, version, result):
    def respond(connection):
        request = connection.recv(65536)
        page = {"values": [{"key": "k", "text": "1234", "version": version}], "range": {"version": "r"}, "next": None}
        body = json.dumps(page).encode() if request.startswith(b"GET /values") else b"12"
        connection.sendall(UNFRAMED.replace(b"value", body))
        # Unread bytes of the request would turn the close into a reset.
        connection.shutdown(socket.SHUT_WR)
        while connection.recv(65536):
            pass

    client = connect(f"127.0.0.1:{serve(stack, respond, 3)}", write_ids=False)
    if call[0] == "add" and result is None:
        with pytest.raises(trandb.UnknownOutcomeError, match="has committed"):
            client(*call)
    else:
        assert client(*call) == result


@pytest.mark.parametrize("is_cut", [True, False])
def test_a_body_without_a_length_needs_the_closing_alert_of_tls(connect, stack, certs, is_cut):
    def respond(connection):
        with tls.wrap_socket(connection, server_side=True) as secured:
            is_page = secured.recv(65536).startswith(b"GET /values")
            secured.sendall(UNFRAMED.replace(b"value", json.dumps(page).encode() if is_page else b"val"))
            if not is_cut:
                secured.unwrap()

    page = {"values": [{"key": "k", "text": "value", "version": "e1-1"}], "range": {"version": "r"}, "next": None}
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certs / "server.pem", certs / "server.key")
    call = connect(f"https://127.0.0.1:{serve(stack, respond, 3)}", ca_cert=certs / "ca.pem")
    if is_cut:
        with pytest.raises(trandb.UnavailableError, match="broke"):
            call("get_value", "k")
    else:
        assert call("get_value", "k") == b"value"


@BUILT_IN
def test_a_dead_address_is_passed_and_remembered(connect, stack, monkeypatch, clock):
    def record(self, address):
        ports.append(address[1])
        real(self, address)

    dead, live, ports, real = dead_port(stack), serve(stack, respond_and_close, 2), [], socket.socket.connect
    resolve_to(monkeypatch, dead, live)
    monkeypatch.setattr(socket.socket, "connect", record)
    clock.is_stopped = True
    call = connect("db.invalid:1")
    assert call("get", "k") and call("get", "k")
    assert ports == [dead, live, live]


@BUILT_IN
def test_a_refusing_address_is_passed(connect, stack, monkeypatch):
    resolve_to(monkeypatch, port_of(reserve_address(stack)), serve(stack, respond_and_close))
    assert connect("db.invalid:1")("get", "k")


@BUILT_IN
def test_a_lookup_that_hangs_ends_its_attempt_and_is_shared(connect, stack, monkeypatch):
    def look_up(*_, **__):
        lookups.append(None)
        # Only a failing test waits this long.
        released.wait(10)
        raise socket.gaierror("no answer from the name server")

    lookups, released = [], threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    call = connect("db.invalid:1", connect_timeout=0.01, retries=2)
    stack.callback(released.set)
    with pytest.raises(trandb.UnavailableError, match=r"lookup .* not ended.*3 attempts"):
        call("get", "k")
    assert len(lookups) <= 1


def test_dead_endpoints_leave_time_for_the_last_one(clock):
    def respond(request):
        if request.url.host != "live":
            clock.suspend(request.extensions["timeout"]["connect"] + 1)
            raise httpx.ConnectTimeout("ignored by the test")
        return httpx.Response(200, json={})

    clock.is_stopped = True
    options = {"timeout": 100, "attempt_timeout": 100, "connect_timeout": 50, "transport": httpx.MockTransport(respond)}
    with trandb.Client(",".join([*10 * ["dead:1"], "live:1"]), **options) as db:
        assert db.limits() == {}


def test_repeated_probes_reach_all_endpoints(connect, stack, server):
    call = connect([reserve_address(stack), reserve_address(stack), server.url])
    assert [call("is_ready") for _ in range(4)] == [False, False, True, True]


@TRANSPORT
def test_a_final_dot_changes_nothing(connect, certs, tls_server, monkeypatch):
    resolve_to(monkeypatch, port := port_of(tls_server.url))
    assert connect(f"https://db.invalid.:{port}", ca_cert=certs / "ca.pem")("get", "k") is None


@BUILT_IN
@pytest.mark.parametrize("sign", ["%", "%25"])
def test_an_address_may_have_a_zone(connect, stack, sign):
    def respond(connection):
        requests.append(connection.recv(65536))
        connection.sendall(FRAMED)

    requests = []
    try:
        port = serve(stack, respond, 1, "::1", socket.AF_INET6)
    except OSError:
        pytest.skip("the machine has no IPv6")
    assert connect(f"[::1{sign}{socket.if_indextoname(1)}]:{port}")("get", "k")
    assert f"Host: [::1]:{port}\r\n".encode() in requests[0]


def test_a_list_of_endpoints_may_end_with_a_comma(monkeypatch):
    monkeypatch.setenv("TRANDB_ENDPOINT", "a:1, b:1, ")
    assert repr(trandb.Client()) == repr(trandb.Client("a:1,b:1,")) == "<trandb client of http://a:1, http://b:1>"


@TRANSPORT
def test_a_refused_certificate_is_not_retried(connect, tls_server, server):
    with pytest.raises(
        trandb.UnavailableError, match=r"VERIFY_FAILED.*2 attempts\); the write did not happen$"
    ) as raised:
        connect([tls_server.url] * 2, retries=3)("put", "k", "")
    assert raised.type is trandb.CertificateError and not raised.value.retryable
    assert connect([tls_server.url, server.url])("put", "k", "")


@pytest.mark.parametrize(
    "option", ["ca_cert=sys.argv[2]", "ssl_context=ssl.create_default_context(cafile=sys.argv[2])"]
)
def test_tls_works_if_gevent_patches_after_the_client_was_made(tls_server, certs, option):
    source = f"""
import ssl, sys, gevent.monkey, trandb
db = trandb.Client(sys.argv[1], timeout={TIMEOUT}, {option})
gevent.monkey.patch_all()
db.put("k", "")
"""
    subprocess.run([sys.executable, "-c", source, tls_server.url, certs / "ca.pem"], check=True, timeout=TIMEOUT)


def test_an_upload_under_tls_lasts_while_bytes_flow(tls_server, certs, monkeypatch, clock):
    def slow_send(self, data):
        if (seconds := len(data) / 32_768) > self.gettimeout():
            raise TimeoutError
        clock.suspend(seconds)
        return send(self, data)

    clock.is_stopped, send = True, ssl.SSLSocket.send
    monkeypatch.setattr(ssl.SSLSocket, "send", slow_send)
    with tls_server.client(**ONCE | {"timeout": 200}, attempt_timeout=50, ca_cert=certs / "ca.pem") as db:
        assert db.put("large", bytes(4 << 20))


@BUILT_IN
def test_the_kernel_hides_no_slow_upload(connect, stack, monkeypatch):
    def count(self, data):
        sizes.append(send(self, data))
        return sizes[-1]

    sizes, send = [], socket.socket.send
    deaf = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    deaf.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
    monkeypatch.setattr(socket.socket, "send", count)
    with pytest.raises(trandb.Error):
        connect(f"127.0.0.1:{deaf.getsockname()[1]}", timeout=0.2, write_ids=False)("put", "k", bytes(4 << 20))
    assert sum(sizes) < 1 << 20


def test_an_attempt_of_a_transport_lasts_while_bytes_flow(clock):
    async def body():
        for _ in range(3):
            deadlines.append(anyio.current_effective_deadline())
            yield b"x"

    deadlines = []
    transport = httpx.MockTransport(lambda _: httpx.Response(200, headers={"ETag": '"e1-1"'}, content=body()))
    clock.is_stopped = True
    with trandb.Client("mock:1", **ONCE, transport=transport) as db:
        assert db.get_value("k") == b"xxx"
    assert deadlines[0] < deadlines[1] < deadlines[2]


def test_a_write_that_a_proxy_never_got_is_no_unknown_outcome():
    def respond(_):
        raise httpx.ProxyError("403 Forbidden")

    db = trandb.Client("mock:1", **ONCE, transport=httpx.MockTransport(respond))
    with db, pytest.raises(trandb.UnavailableError, match="did not happen"):
        db.put("k", "")


@pytest.mark.parametrize(
    "call",
    [lambda db: db.stale(1).get("k"), lambda db: db.watch()],
    ids=["stale read", "watch"],
)
def test_a_dead_node_hides_no_answer(call):
    async def respond(request, _):
        if request.url.host == "dead":
            raise httpx.ConnectError("refused by the test")
        return problem(503, "shard_unavailable", reason="too_stale")

    db = trandb.Client("live:1,dead:1", **ONCE, transport=Network(respond))
    with db, pytest.raises(trandb.UnavailableError, match=r"shard_unavailable.*dead:1: no connection") as raised:
        call(db)
    assert raised.value.reason == "too_stale"


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    """A server, and its token for the prefix `a/`."""
    tokens = tmp_path_factory.mktemp("access") / "tokens"
    token = command("token", "new", "--name", "app", "--read", "a/", "--write", "a/", "--append", tokens)
    with TestServer("--tokens", tokens) as server:
        yield server, token


@pytest.mark.parametrize(
    ("call", "subject"),
    [
        (lambda db: db.put("b/é", ""), "key 'b/é'"),
        (lambda db: db.page("b/é +"), r"prefix 'b/é \+'"),
        (lambda db: db.watch("b/"), "prefix 'b/'"),
        (lambda db: db.watch_key("b/1"), "key 'b/1'"),
        (lambda db: db.get_many(["a/1", "b/1"]), "key 'b/1'"),
        (lambda db: db.put_many({"a/1": "", "b/1": "", "a/2": ""}), "key 'b/1'"),
        (lambda db: db.commit(checks=[Check.empty("b/")], writes=[Write.put("a/1", "")]), "prefix 'b/'"),
    ],
)
def test_a_refusal_names_its_key(guarded, call, subject):
    server, token = guarded
    with server.client(**PATIENT, token=token) as db, pytest.raises(trandb.AccessError, match=subject):
        call(db)


def test_a_renewed_token_file_is_read_again(connect, guarded, tmp_path, monkeypatch):
    (server, token), file = guarded, tmp_path / "token"
    file.write_text("expired")
    monkeypatch.chdir(tmp_path)
    call = connect(server.url, token_file="token")
    copy = pickle.loads(pickle.dumps(trandb.Client(server.url, **ONCE, token_file="token")))
    monkeypatch.chdir("/")
    for text in ("expired", "", "also wrong"):
        file.write_text(text)
        with pytest.raises(trandb.AccessError):
            call("put", "a/1", "")
    file.write_text(token)
    with copy:
        assert call("put", "a/1", "") == copy.stat("a/1").version


def test_a_watch_outlasts_the_renewal_of_its_token(tmp_path):
    def issue(name):
        token = command("token", "new", "--name", name, "--read", "a/", "--write", "a/", "--append", tmp_path / name)
        (tmp_path / "token").write_text(token)
        (tmp_path / name).replace(tmp_path / "tokens")
        return token

    issue("old")
    with TestServer("--tokens", tmp_path / "tokens") as server:
        watch = server.client(**PATIENT, token_file=tmp_path / "token").watch("a/")
        writer = server.client(**PATIENT, token=issue("new"))

        def write():
            with suppress(trandb.AccessError):
                return writer.put("a/1", "")

        eventually(write)
        assert watch.next(TIMEOUT).changes[0].key == "a/1"


def test_a_renewal_leaves_an_endpoint_that_drips(server):
    def drip(listener):
        with suppress(OSError), listener.accept()[0] as connection:
            connection.recv(65_536)
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n")
            while not done.wait(0.1):
                connection.sendall(b" ")

    done = threading.Event()
    with ExitStack() as stack:
        stack.callback(done.set)
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        threading.Thread(target=drip, args=[listener], daemon=True).start()
        with server.client(**PATIENT) as opener:
            id = opener.session(ttl=12, keep_alive=False).id
        db = stack.enter_context(trandb.Client([f"127.0.0.1:{listener.getsockname()[1]}", server.url], **PATIENT))
        assert db.session_by_id(id).renew()


def test_a_page_of_a_gateway_is_no_renewal(server):
    async def replace_renewal(request, forward):
        return httpx.Response(200, text="<html>") if request.url.path.endswith("/renew") else await forward(request)

    with server.client(**PATIENT, transport=Network(replace_renewal)) as db, pytest.raises(trandb.UnknownOutcomeError):
        db.session(keep_alive=False).renew()
