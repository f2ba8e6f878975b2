"""Endpoints, credentials, failover, and the processes that use a client."""

import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest
from support import PATIENT, TIMEOUT, command, eventually, reserve_address

import trandb
from trandb.testing import TestServer

ONCE = {"timeout": TIMEOUT, "connect_timeout": 30, "retries": trandb.Retries(count=0)}


@pytest.fixture
def nobody():
    with ExitStack() as stack:
        yield reserve_address(stack)


@pytest.mark.parametrize(
    "endpoint", ["", [], "db", "ftp://db:1", "db:0", "db:65536", "http://db/keys", "http://[1]:1", "db:1,"]
)
def test_invalid_endpoints_are_refused(endpoint):
    with pytest.raises(trandb.InvalidArgumentError):
        trandb.Client(endpoint)


def test_secrets_stay_out_of_messages():
    for arguments in ({"endpoints": "http://ada:secret@db:1"}, {"endpoints": "db:1", "token": "secret\nmore"}):
        with pytest.raises(trandb.InvalidArgumentError) as raised:
            trandb.Client(**arguments)
        assert "secret" not in str(raised.value)
    assert (
        repr(trandb.Client("[::1]:1, HTTPS://db/", token="secret")) == "<trandb client of http://[::1]:1, https://db>"
    )


def test_the_environment_names_endpoints_but_no_proxy(server, nobody, monkeypatch):
    monkeypatch.setenv("TRANDB_ENDPOINT", f"{nobody},{server.url.removeprefix('http://')}")
    for name in ("http_proxy", "HTTP_PROXY", "ALL_PROXY"):
        monkeypatch.setenv(name, f"http://{nobody}")
    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    with trandb.Client(**ONCE) as db:
        assert not db.is_ready()
        assert db.add("n") == 1 and db.is_ready()


def test_a_refused_connection_is_no_unknown_outcome(nobody):
    with trandb.Client(nobody, **ONCE) as db, pytest.raises(trandb.UnavailableError, match=f"{nobody}: no connection"):
        db.put("k", "")


def test_tls_and_tokens(tmp_path, monkeypatch):
    command("certs", "certs", cwd=tmp_path)
    certs, tokens, token_file = tmp_path / "certs", tmp_path / "tokens", tmp_path / "token"
    token_file.write_text(command("token", "new", "--name", "app", "--read", "a/", "--write", "a/", "--append", tokens))
    files = {"ca_cert": certs / "ca.pem", "client_cert": certs / "client.pem", "client_key": certs / "client.key"}
    flags = ["--tls-cert", certs / "server.pem", "--tls-key", certs / "server.key", "--tls-client-ca", certs / "ca.pem"]
    with TestServer(*flags, "--tokens", tokens) as server:
        with pytest.raises(trandb.UnavailableError, match="CERTIFICATE_VERIFY_FAILED"):
            server.client(**ONCE).put("a/1", "")
        with pytest.raises(trandb.AccessError, match="certificate"):
            server.client(**ONCE, ca_cert=files["ca_cert"], token_file=token_file).put("a/1", "")
        with pytest.raises(trandb.AccessError):
            server.client(**ONCE, **files).stat("a/1")
        with pytest.raises(trandb.InvalidArgumentError, match="hashes"):
            server.client(token_file=tokens)
        server.client(**ONCE, **files | {"ca_cert": certs / "server.pem"}, token=token_file.read_text()).get("a/1")
        address = server.url.removeprefix("https://")
        for name, value in {**files, "token_file": token_file, "token": "wrong", "endpoint": address}.items():
            monkeypatch.setenv(f"TRANDB_{name.upper()}", str(value))
        with trandb.Client(**ONCE) as db, db.watch("a/") as watch, db.election("a/leader").campaign("me", ttl=1000):
            assert watch.next(TIMEOUT).changes[0].value == b"me"
            with pytest.raises(trandb.AccessError):
                db.put("b/1", "")
            id = db.put("a/1", "") and db._sender._state.acknowledgements._pending[-1][0]
        with trandb.Client(**ONCE) as db:
            eventually(lambda: db.outcome(id) is None)


def test_a_client_outlives_its_node(cluster):
    options = {"timeout": TIMEOUT, "attempt_timeout": 2, "retries": trandb.Retries(count=200, max_delay=0.2)}
    with trandb.Client(cluster.endpoints, **options) as db, db.watch_key("n") as watch, db.lock("lock", ttl=1000):
        for number in range(1, 16):
            current = cluster.processes[db._sender._current]
            if number == 5:
                paused = current
                paused.send_signal(signal.SIGSTOP)
            if number == 10:
                paused.send_signal(signal.SIGCONT)
            if number == 12:
                current.kill()
            assert db.add("n") == number
        assert [int(watch.next(TIMEOUT).changes[0].value) for _ in range(15)] == list(range(1, 16))


def program(server, source):
    head = f"import os, sys, trandb\ndb = trandb.Client({server.url!r}, timeout={PATIENT['timeout']})\n"
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    return subprocess.Popen([sys.executable, "-W", "ignore::DeprecationWarning", "-c", head + source], **pipes)


def test_a_forked_process_has_its_own_connections(server, db):
    source = """
watch = db.watch()
db.add("n")
child = os.fork()
for _ in range(20):
    db.add("n")
if child:
    assert os.waitpid(child, 0)[1] == 0
    print([int(watch.next().changes[0].value) for _ in range(41)] == list(range(1, 42)))
"""
    assert program(server, source).communicate(timeout=TIMEOUT) == ("True\n", "")


def test_an_interrupt_releases_the_lock(server, db):
    source = """
import signal
signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    with db.lock("lock", ttl=1000), db.watch("quiet/") as watch:
        print(flush=True)
        watch.next()
except KeyboardInterrupt:
    print(db.get("lock"))
"""
    process = program(server, source)
    process.stdout.readline()
    assert db.get("lock")
    process.send_signal(signal.SIGINT)
    assert process.communicate(timeout=TIMEOUT) == ("None\n", "")
