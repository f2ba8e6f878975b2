"""Watches with the clients that people use: Chromium, Node, and three libraries of Python."""

import json
import re
import shutil
import signal
import subprocess
import threading
from http.server import HTTPServer, SimpleHTTPRequestHandler

import httpx
import httpx_sse
import pytest
import requests
import sseclient

from servers import ROOT, TIMEOUT_SECONDS, eventually, http, trandb

# Python's `splitlines` ends a line at each of the escaped characters.
TEXT = "Zoë Åberg 日本 🦀 \u2028 \u2029"
KEY = "name \x85"

# Records the name and the data of each event in `seen`.
LISTEN = """url => {
    window.seen = [];
    window.source = new EventSource(url);
    for (const name of ["ready", "message", "unavailable", "lost"]) {
        source.addEventListener(name, event => seen.push([name, JSON.parse(event.data)]));
    }
}"""


@pytest.fixture(autouse=True)
def deadline():
    """Fails a test that waits for an event that never comes. Heartbeats keep the clients from timing out."""
    previous = signal.signal(signal.SIGALRM, lambda *_: pytest.fail("an expected event never came"))
    signal.alarm(4 * TIMEOUT_SECONDS)
    yield
    signal.alarm(0)
    signal.signal(signal.SIGALRM, previous)


@pytest.fixture
def origin(page, tmp_path):
    """Opens an empty page of another origin than TranDB's. Its name is no secure context."""
    folder = tmp_path / "site"
    folder.mkdir()
    site = HTTPServer(("127.0.0.1", 0), lambda *request: SimpleHTTPRequestHandler(*request, directory=folder))
    threading.Thread(target=site.serve_forever, daemon=True).start()
    origin = f"http://db.test:{site.server_port}"
    page.goto(origin)
    yield origin
    site.server_close()


def wait_for(page, condition):
    eventually(lambda: page.evaluate(condition))


def changed_keys(page):
    return page.evaluate("seen.filter(([name]) => name == 'message').map(([, data]) => data.changes[0].key)")


def manual_example():
    return re.search(r"```js\n(.*?)```", (ROOT / "docs/building/watches.md").read_text(), re.DOTALL)[1]


def with_requests(url):
    name = "message"
    with requests.Session() as session:
        session.trust_env = False
        for line in session.get(url, stream=True, timeout=TIMEOUT_SECONDS).iter_lines(decode_unicode=True):
            if line.startswith("event: "):
                name = line.removeprefix("event: ")
            elif line.startswith("data: "):
                yield name, line.removeprefix("data: ")
                name = "message"


def with_httpx_sse(url):
    with (
        httpx.Client(timeout=TIMEOUT_SECONDS, trust_env=False) as client,
        httpx_sse.connect_sse(client, "GET", url) as source,
    ):
        yield from ((event.event, event.data) for event in source.iter_sse())


def with_sseclient(url):
    with requests.Session() as session:
        session.trust_env = False
        response = session.get(url, stream=True, timeout=TIMEOUT_SECONDS)
        yield from ((event.event, event.data) for event in sseclient.SSEClient(response).events())


def with_node(url):
    script = """const source = new EventSource(process.argv[1]);
        for (const name of ["ready", "message", "heartbeat", "unavailable"]) {
            source.addEventListener(name, event => console.log(JSON.stringify([name, event.data])));
        }
        setTimeout(() => process.exit(1), 1000 * process.argv[2]);"""
    command = ["node", "--experimental-eventsource", "--eval", script, url, str(2 * TIMEOUT_SECONDS)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as node:
        try:
            yield from (tuple(json.loads(line)) for line in node.stdout)
        finally:
            node.kill()


def test_libraries_read_heartbeats_and_all_text(servers):
    node = servers.single()
    readers = [read(f"{node.url}/watch") for read in [with_requests, with_httpx_sse, with_sseclient, with_node]]
    for name in ["ready", "heartbeat"]:
        assert [next(events) for events in readers] == [(name, "{}")] * len(readers)
    node.put(KEY, TEXT.encode())
    for events in readers:
        [change] = json.loads(next(data for name, data in events if name == "message"))["changes"]
        assert (change["key"], change["text"]) == (KEY, TEXT)
        events.close()


def test_event_source_outlasts_a_lost_majority(servers, page, origin):
    nodes = servers.cluster("--cors-origin", origin, on_disk=True)
    url = f"{nodes[0].url}/watch"
    page.evaluate(LISTEN, url)
    wait_for(page, "seen.length")
    in_node = with_node(url)
    assert next(in_node)[0] == "ready"
    nodes[0].put("before", b"")
    eventually(lambda: changed_keys(page))
    assert "before" in next(data for name, data in in_node if name == "message")

    for node in nodes:
        node.kill()
    nodes[0].process = servers.spawn(*nodes[0].process.args)
    wait_for(page, "seen.some(([name, problem]) => name == 'unavailable' && problem.retryable)")
    assert any(name == "unavailable" for name, _ in in_node)
    with httpx.Client(timeout=TIMEOUT_SECONDS, trust_env=False) as client:
        with httpx_sse.connect_sse(client, "GET", url) as source:
            assert source.response.status_code == 503
        assert "event: unavailable" in client.get(f"{url}?errors=events").text

    for node in nodes[1:]:
        node.process = servers.spawn(*node.process.args)
    once = {"Idempotency-Key": "0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2"}
    eventually(lambda: http("PUT", nodes[1].key_url("after"), b"", once)[0] == 200)
    eventually(lambda: len(changed_keys(page)) > 1)
    assert changed_keys(page) == ["before", "after"]
    assert "after" in next(data for name, data in in_node if name == "message")
    in_node.close()


def test_event_source_is_told_of_a_gap(servers, page, origin):
    node = servers.single("--cors-origin", origin)
    page.evaluate(LISTEN, f"{node.url}/watch")
    wait_for(page, "seen.length")
    node.kill()
    servers.spawn(*node.process.args)
    wait_for(page, "seen.some(([name, problem]) => name == 'lost' && problem.code == 'cursor_expired')")


def test_manuals_example_follows_keys_with_tickets(servers, page, origin):
    file = servers.folder / "tokens"
    token = trandb("token", "new", "--append", file, "--read", "job/", "--write", "job/").stdout.strip()
    node = servers.single("--tokens", file, "--cors-origin", origin)

    def put(key):
        assert http("PUT", node.key_url(key), b"", {"Authorization": f"Bearer {token}"})[0] == 200

    page.evaluate(
        """([server, token]) => {
            const calls = window.calls = [];
            const readAll = () => calls.push("read");
            const apply = changes => calls.push(changes[0].key);
            const ticketFor = prefix => {
                calls.push("ticket");
                const request = { method: "POST", headers: { Authorization: `Bearer ${token}` } };
                return fetch(`${server}/watch/tickets?prefix=${prefix}&ttl=4`, request).then(r => r.json());
            };
        """
        + manual_example()
        + "}",
        [node.url, token],
    )
    wait_for(page, "calls.includes('read')")
    put("job/1")
    wait_for(page, "calls.includes('job/1') && calls.at(-1) == 'ticket'")
    put("job/2")
    wait_for(page, "calls.includes('job/2')")

    # Without a data directory the restart leaves a gap.
    node.kill()
    servers.spawn(*node.process.args)
    wait_for(page, "calls.lastIndexOf('read') > calls.indexOf('job/2')")
    put("job/3")
    wait_for(page, "calls.includes('job/3')")
    assert page.evaluate("calls.filter(call => call != 'ticket')") == ["read", "job/1", "job/2", "read", "job/3"]


def test_browser_holds_many_watches_under_tls(servers, page):
    certs = servers.folder / "certs"
    trandb("certs", certs).check_returncode()
    node = servers.single("--tls-cert", certs / "server.pem", "--tls-key", certs / "server.key")
    page.goto(f"https://{node.address}")
    page.evaluate("""() => {
        window.counts = { ready: 0, message: 0 };
        for (let index = 0; index < 50; index++) {
            const source = new EventSource("/watch?key=k");
            for (const name in counts) source.addEventListener(name, () => counts[name]++);
        }
    }""")
    wait_for(page, "counts.ready == 50")
    assert page.evaluate("fetch('/keys/k', { method: 'PUT' }).then(response => response.status)") == 200
    wait_for(page, "counts.message == 50")


def test_the_javascript_client_runs_in_a_browser(servers, page, origin, tmp_path):
    shutil.copytree(ROOT / "client/javascript/dist", tmp_path / "site/trandb")
    node = servers.single("--cors-origin", origin)
    program = """async url => {
        const { Client } = await import("/trandb/index.js");
        const client = new Client(url, { timeoutMs: 60000 });
        const watch = await client.watch("user/");
        await client.withLock("lock", (lock) => client.transaction(async (tx) => {
            tx.requireLock(lock);
            tx.put("user/1", `${await client.add("n", 41) + 1n}`);
        }));
        const { changes } = (await watch.next()).value;
        const { version } = await client.get("user/1");
        await client.close();
        return [changes[0].text, changes[0].version === version];
    }"""
    assert page.evaluate(program, node.url) == ["42", True]
    assert node.get("lock") is None
