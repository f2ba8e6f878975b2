"""The parts of the page, as docs/operating/monitoring.md describes them."""

import json
import re
from itertools import count

import pytest
from playwright.sync_api import expect

from servers import http

KIB = 1024
OWN_HASH = r"'sha256-[^' ]+'"


@pytest.fixture
def node(servers):
    return servers.single()


def replace_gauges(page, node, **gauges):
    """Gives the page the metrics of `node`, with other values for `gauges`."""
    lines = http("GET", f"{node.url}/metrics")[1].decode().splitlines()
    # The later of two samples counts.
    lines += [f"trandb_{name} {value}" for name, value in gauges.items()]
    page.route("**/metrics", lambda route: route.fulfill(body="\n".join(lines)))


def test_page_is_refreshed_every_second(page, node):
    page.add_init_script("""
        const original = setTimeout;
        window.delays = [];
        window.setTimeout = (action, delay) => (delays.push(delay), original(action, delay));
    """)
    page.goto(node.url)
    expect(page.locator("#requests dd")).to_have_text(["0"] * 4)
    assert set(page.evaluate("delays")) == {1000}


def test_title_is_the_first_sentence(page, node):
    page.goto(node.url)
    expect(page).to_have_title("All is well. · TranDB")


def test_problem_comes_before_a_warning(page, node):
    status = json.loads(http("GET", f"{node.url}/cluster")[1])
    page.route("**/cluster", lambda route: route.fulfill(json=status | {"ready": False}))
    replace_gauges(page, node, stored_bytes=95, stored_max_bytes=100)
    page.goto(node.url)
    expect(page.locator("#verdict h2")).to_have_text("Memory for data: 95 % of the limit is used.")
    expect(page.locator("#verdict p")).to_contain_text(["Delete keys, or raise", "This node is not ready."])


def test_transaction_in_doubt_is_a_problem(page, node):
    replace_gauges(page, node, **{'shard_transactions_in_doubt{shard="3"}': 1})
    page.goto(node.url)
    expect(page.locator("#verdict h2")).to_have_text("Shard 3 has transactions in doubt.")


def test_only_tokens_with_new_delays_are_named_as_slowed(page, node):
    real = http("GET", f"{node.url}/metrics")[1].decode()
    totals = count(step=100)

    def respond(scrape):
        delays = {"<b>batch": next(totals), "web": 7}
        lines = [f'trandb_token_delayed_requests_total{{token="{name}"}} {n}\n' for name, n in delays.items()]
        scrape.fulfill(body=real + "".join(lines))

    page.route("**/metrics", respond)
    page.goto(node.url)
    expect(page.locator("#verdict h2")).to_have_text("Token <b>batch is being slowed.")


def test_first_256_shards_are_shown(servers, page):
    page.goto(servers.single("--shards", "257").url)
    expect(page.locator("#shards li b")).to_have_text([f"Shard {shard}" for shard in range(256)])
    expect(page.locator("#shards-note")).to_contain_text("the first 256 of 257")


def test_shard_shows_its_load_and_size(servers, page):
    node = servers.single("--shards", "1")
    real = http("GET", f"{node.url}/metrics")[1].decode()
    totals = count(step=1_000_000)

    def respond(scrape):
        samples = {"keys": 7, "stored_bytes": 3 * KIB, "reads_total": 5, "writes_total": next(totals)}
        scrape.fulfill(body=real + "".join(f'trandb_shard_{name}{{shard="0"}} {n}\n' for name, n in samples.items()))

    page.route("**/metrics", respond)
    page.goto(node.url)
    texts = ["0 reads/s", re.compile("^[1-9].* writes/s$"), "7 keys", "3 KiB"]
    expect(page.locator("#shards small")).to_have_text(texts)


@pytest.mark.parametrize(
    ("gauges", "text"),
    [
        ({"stored_bytes": KIB, "stored_max_bytes": 4 * KIB}, "Memory for data1 KiB of 4 KiB"),
        ({"disk_free_bytes": KIB, "disk_size_bytes": 4 * KIB}, "Disk3 KiB of 4 KiB"),
        ({"connections": 3, "connections_max": 40}, "Connections3 of 40"),
        ({"in_flight_bytes": KIB, "in_flight_max_bytes": 8 * KIB}, "Memory for requests in progress1 KiB of 8 KiB"),
    ],
    ids=["data", "disk", "connections", "bodies"],
)
def test_capacity_is_shown_against_its_limit(page, node, gauges, text):
    replace_gauges(page, node, **gauges)
    page.goto(node.url)
    expect(page.locator("#capacity")).to_contain_text(text)


def test_other_nodes_are_linked(servers, page):
    n1, *others = servers.cluster()
    page.goto(n1.url)
    expect(page.locator("#nodes a")).to_have_count(2)
    for name, other in zip(["n2", "n3"], others, strict=True):
        expect(page.get_by_role("link", name=name)).to_have_attribute("href", f"{other.url}/")


@pytest.mark.parametrize(("state", "sentence"), [("dead", "does not respond"), ("left", "has shut down")])
def test_state_of_a_node_has_one_word(servers, page, state, sentence):
    node = servers.cluster_of_one("n1")
    status = json.loads(http("GET", f"{node.url}/cluster")[1])
    status["removed"] = [status["members"][0] | {"node": 98, "name": "n3"}]
    status["members"].append(status["members"][0] | {"node": 99, "name": "n2", "state": state})
    status["groups"][1]["voters"] += [98, 99]
    page.route("**/cluster", lambda route: route.fulfill(json=status))
    page.goto(node.url)
    expect(page.locator("#verdict")).to_contain_text(f"Node n2 {sentence}.")
    expect(page.locator("#shards .down")).to_have_text(f"n2 {state}")
    expect(page.locator("#nodes .dot")).to_have_text(["up", state, "removed"])
    activity = node.activity() | {"traffic": [], "peers": [{"node": 99, "shard_reads": [0]}]}
    page.route("**/activity?*", lambda route: route.fulfill(json=activity))
    expect(page.locator("#verdict h2")).to_have_text("Node n2 is starting or stopping.")


def test_lag_includes_only_followers_that_respond(servers, page):
    node = servers.cluster_of_one("n1")
    status = json.loads(http("GET", f"{node.url}/cluster")[1])
    follower = status["members"][0] | {"node": 99, "name": "follower"}
    status["members"].append(follower)
    for group in status["groups"]:
        group.update(voters=[status["node"], 99], lag=2, lagging={"99": 17_000})
    page.route("**/cluster", lambda route: route.fulfill(json=status))
    activity = node.activity()
    page.route("**/activity?*", lambda route: route.fulfill(json=activity))
    page.goto(node.url)
    # The follower has crashed, and is not silent yet.
    expect(page.locator("#shards li")).to_contain_text("healthy")
    activity.update(traffic=[], peers=[{"node": 99, "shard_reads": [0]}])
    expect(page.locator("#shards li")).to_contain_text("a replica is 17k changes behind")


def test_shard_of_other_nodes_has_a_leader_and_no_size(servers, page):
    n1, _, _ = servers.cluster("--replicas", "1", shards=3)
    page.goto(n1.url)
    remote = page.locator("#shards li").filter(has_text="on other nodes").first
    expect(remote).to_have_text(re.compile(r"^Shard \don other nodesn[23] leads0 reads/s$"))


@pytest.mark.parametrize(
    ("directive", "sources"),
    [("default-src", "'none'"), ("img-src", "data:"), ("script-src", OWN_HASH), ("style-src", OWN_HASH)],
    ids=["default", "images", "script", "style"],
)
def test_policy_permits_no_other_source(page, node, directive, sources):
    policy = page.goto(node.url).headers["content-security-policy"]
    assert re.fullmatch(sources, dict(part.split(" ", 1) for part in policy.split("; "))[directive])
