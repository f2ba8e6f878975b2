"""The charts and the events, which the server keeps."""

import os
import re
import signal
from itertools import pairwise

import pytest
from playwright.sync_api import expect

from servers import eventually, http


def sample(second, **fields):
    idle = {"reads": 0, "writes": 0, "transactions": 0, "failures": 0, "median_seconds": None, "p99_seconds": None}
    return {"time_ms": second * 1000, "errors": []} | idle | fields


def replace_traffic(page, samples):
    def respond(route):
        after_ms = int(route.request.url.split("after_ms=")[1])
        later = [it for it in samples if it["time_ms"] > after_ms]
        route.fulfill(json={"time_ms": samples[-1]["time_ms"], "traffic": later, "events": []})

    page.route("**/activity?*", respond)


def test_server_samples_before_anybody_asks(servers, page):
    node = servers.single()
    node.put("a", b"1")
    page.goto(node.url)
    # The first request for samples would begin to count after the write.
    expect(page.locator("#requests path.teal")).to_have_count(1)
    expect(page.locator("#events")).to_be_hidden()
    assert http("GET", f"{node.url}/activity?after_ms=soon")[0] == 400


def test_charts_show_the_samples_of_their_span(servers, page):
    rates = {"reads": 1, "writes": 2, "transactions": 3, "failures": 4}
    latest = sample(1000, **rates, errors=["overloaded"], median_seconds=0.0002, p99_seconds=0.15)
    replace_traffic(page, [sample(700, reads=800, errors=["disk_full"]), latest])
    page.goto(servers.single().url)
    expect(page.locator("#requests dd")).to_have_text(["1", "2", "3", "4"])
    expect(page.locator("#latency dd")).to_have_text(["< 0.5 ms", "150 ms"])
    expect(page.locator("#verdict")).to_have_text("Requests are failing.Errors: overloaded.")
    expect(page.locator("#requests .plot span")).to_have_text(["10", "5", "0", "1 min ago", "now"])
    page.get_by_role("button", name="10 min").click()
    expect(page.locator("#requests .plot span")).to_have_text(["800", "400", "0", "10 min ago", "now"])


def test_charts_follow_a_clock_that_went_back(servers, page):
    samples = [sample(1000, reads=1)]
    replace_traffic(page, samples)
    page.goto(servers.single().url)
    expect(page.locator("#requests dd").first).to_have_text("1")
    samples[:] = [sample(500, reads=2)]
    expect(page.locator("#requests dd").first).to_have_text("2")


def test_every_node_charts_the_cluster(servers, page):
    n1, n2, n3 = servers.cluster(shards=1)
    page.goto(n1.url)
    eventually(lambda: len((it := n1.activity("cluster=true")).get("peers", [])) == 2 and it["traffic"])
    # At least one of the two nodes forwards its requests.
    for node in [n2, n3] * 10:
        node.put("a", b"1")
    end_ms = n1.activity()["time_ms"] + 2000

    def complete_samples():
        activity = n1.activity("cluster=true")
        return len(activity.get("peers", [])) == 2 and activity["traffic"][-1]["time_ms"] > end_ms and activity["traffic"]

    writes = sum(it["writes"] * (it["time_ms"] - last["time_ms"]) / 1000 for last, it in pairwise(eventually(complete_samples)))
    assert writes == pytest.approx(20, abs=0.5)
    assert set(n1.activity()) == {"time_ms", "traffic", "events"}
    expect(page.locator("#requests path.teal")).to_have_count(1)
    expect(page.locator("#lacking")).to_have_text("")
    eventually(lambda: n2.get("a") and re.search(r"[1-9]\d* reads?/s", page.locator("#shards li").inner_text()))

    page.get_by_role("button", name="This node").click()
    expect(page.locator("#requests dd")).to_have_text(["0"] * 4)
    expect(page.locator("#requests path.teal")).to_have_count(0)

    page.get_by_role("button", name="Whole cluster").click()
    n3.process.send_signal(signal.SIGSTOP)
    os.waitpid(n3.process.pid, os.WUNTRACED)
    expect(page.locator("#lacking")).to_have_text("Node n3 reports no traffic figures.")


def test_charts_get_the_traffic_that_a_slow_node_reports_later(servers, page):
    peers = []

    def respond(route):
        traffic = [sample(1000, reads=1 + len(peers))] if route.request.url.endswith("after_ms=0") else []
        route.fulfill(json={"time_ms": 1_000_000, "traffic": traffic, "events": [], "peers": peers})

    page.route("**/activity?*", respond)
    page.goto(servers.single().url)
    expect(page.locator("#requests dd").first).to_have_text("1")
    peers.append({"node": 2, "shard_reads": []})
    expect(page.locator("#requests dd").first).to_have_text("2")


def test_events_are_there_when_the_page_opens(servers, page, capfd):
    n1, _, n3 = servers.cluster("--log", "error")

    def wait_for(pattern):
        eventually(lambda: re.search(pattern, "\n".join(event["text"] for event in n1.activity()["events"]), re.DOTALL))

    wait_for("is the new leader")
    n3.kill()
    wait_for("n3 is (SILENT|DEAD)")
    servers.restart(n3)
    wait_for("n3 is (SILENT|DEAD).*n3 is up")
    wait_for("n3 is (SILENT|DEAD).*n3 now votes in")
    page.goto(n1.url)
    latest_first = ["n3 is up", re.compile("n3 is (SILENT|DEAD)"), "is the new leader of the member list"]
    expect(page.locator("#event-list li")).to_contain_text(latest_first)
    expect(page.locator("#event-list .warning").filter(has_text="n3 is up")).to_have_count(0)
    assert "new leader" not in capfd.readouterr().err, "the log keeps its filter"
