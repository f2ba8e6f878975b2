"""The overview of the page, with the doctor's opinion of the same faults."""

import json
import os
import re
import signal

from playwright.sync_api import expect

from servers import eventually, http


def verdict(page):
    return expect(page.locator("#verdict"))


def test_single_server_is_shown_live(servers, page):
    node = servers.single()
    urls = []
    page.on("request", lambda request: urls.append(request.url.split("?")[0]))
    page.goto(node.url)
    verdict(page).to_contain_text("All is well.")
    expect(page.locator("#shards li")).to_have_count(16)
    expect(page.locator("#requests dd")).to_have_text(["0"] * 4)
    node.put("a", b"1")
    expect(page.locator("#shards li").nth(15)).to_contain_text("1 key")
    expect(page.locator("#requests path.teal")).to_have_count(1)
    expect(page.locator("#requests path.blue")).to_have_count(0)
    assert set(urls) == {node.url + path for path in ["/", "/cluster", "/metrics", "/activity", "/claims"]}
    node.kill()
    verdict(page).to_contain_text("This node is unreachable.")
    expect(page.locator("#overview")).to_have_class("stale")


def test_shard_load_counts_each_request_once(servers):
    flags = ["--shards", "1", "--data-dir", servers.folder / "data"]
    # The second start skips versions, which are no writes.
    for _ in range(2):
        node = servers.single(*flags)
        node.put("a", b"1")
        assert [node.get("a"), node.get("missing")] == [b"1", None]
        assert [node.by_shard(name) for name in ["writes_total", "reads_total"]] == [{0: 1}, {0: 2}]
        node.kill()


def test_full_memory_is_reported(servers, page):
    node = servers.single("--memory-limit", "5MiB")
    for key in "ab":
        node.put(key, bytes(2_500_000))
    page.goto(node.url)
    verdict(page).to_contain_text("Memory for data: 95 % of the limit is used.")
    assert "memory_nearly_full" in node.doctor()[1]


def test_node_without_cluster_says_so(servers, page):
    node = servers.start("--name", "n1", "--peer-listen", servers.address(), "--peers", servers.address())
    eventually(lambda: http("GET", f"{node.url}/livez")[0])
    page.goto(node.url)
    verdict(page).to_contain_text("This node has not joined a cluster.")
    assert "not_ready" in node.doctor()[1]


def test_lost_node_and_majority_are_reported(servers, page):
    n1, n2, n3 = servers.cluster()
    page.goto(n1.url)
    verdict(page).to_contain_text("All is well.")
    expect(page.locator("#shards .leader")).to_have_count(4)
    code, findings = n1.doctor()
    assert (code, list(findings)) == (0, ["no_data_dir"])
    assert findings["no_data_dir"]["nodes"] == ["n1", "n2", "n3"]
    n2.put("a", b"1")
    eventually(lambda: n1.by_shard("writes_total") == {0: 0, 1: 0, 2: 0, 3: 1})

    n3.kill()
    verdict(page).to_contain_text("Node n3 does not respond.All keys are still available. Start the node again, or remove it")
    expect(page.locator("#shards .down")).to_have_text([re.compile("^n3 (silent|dead)$")] * 4)
    expect(page.locator("#nodes tr").last).to_contain_text(re.compile("silent|dead"))
    code, findings = n1.doctor()
    assert (code, findings["node_down"]["nodes"]) == (9, ["n3"])
    assert re.match("SILENT|DEAD", findings["node_down"]["detail"])

    n2.kill()
    expect(page.locator("#verdict h2")).to_have_text("Nodes n2 and n3 do not respond.")
    # These nodes have no data directories, so a restart cannot help.
    expect(page.locator("#verdict p")).to_have_text([re.compile(r"^No shard has a majority.* Check the network\. .*cluster recover")])
    assert "no_leader" in n1.doctor()[1]


def test_outage_has_one_finding_whose_remedy_works(servers, page):
    n1, n2, n3 = servers.cluster(on_disk=True)
    n2.kill()
    n3.kill()
    with page.expect_response(lambda response: response.url.endswith("/claims") and not response.ok):
        page.goto(n1.url)
    assert http("GET", n1.key_url("a"))[0] == 503
    expect(page.locator("#requests path.problem")).to_have_count(1)
    expect(page.locator("#verdict h2")).to_have_text("Nodes n2 and n3 do not respond.")
    assert page.locator("#verdict p").all_inner_texts() == [
        "No shard has a majority, so reads and writes fail. Start the nodes again, or repair the network. "
        "Only if they are gone for good, run trandb cluster recover n2 n3, which can lose writes."
    ]
    assert "claim" not in page.locator("main").inner_text().lower()
    n2.process = servers.spawn(*n2.process.args)
    servers.restart(n3)
    verdict(page).to_contain_text("All is well.")


def test_node_that_waits_for_a_lost_shard_advises_no_removal(servers, page):
    def with_a_lost_shard(route):
        cluster = route.fetch().json()
        cluster["members"] += [{**cluster["members"][0], "name": f"n{node}", "node": node, "state": "dead"} for node in (4, 5)]
        cluster["groups"][-1] |= {"role": "learner", "leader": None, "voters": []}
        route.fulfill(json=cluster)

    page.route("**/cluster", with_a_lost_shard)
    page.goto(servers.cluster()[0].url)
    verdict(page).to_contain_text(re.compile("^Nodes n4 and n5 do not respond.Shard 3 has no majority.*cluster recover n4 n5"))
    page.unroute_all(behavior="ignoreErrors")


def key_held_by(node):
    """Writes keys until one lands on `node`. Returns it with its shard."""
    for number in range(100):
        before = node.by_shard("writes_total")
        node.put(f"key{number}", b"old")
        for shard, writes in node.by_shard("writes_total").items():
            if writes > before[shard]:
                return f"key{number}", shard
    raise AssertionError("the node holds no shard")


def test_transaction_in_doubt_is_found(servers, page):
    n1, n2, n3 = servers.cluster("--replicas", "1", "--dead-after", "1h")
    # Every founder starts with a replica of every shard. The surplus replicas are deleted a moment later.
    eventually(lambda: sorted(shard for node in [n1, n2, n3] for shard in node.by_shard("writes_total")) == [0, 1, 2, 3])
    (locked_key, shard), (home_key, home) = key_held_by(n1), key_held_by(n3)
    # n1 prepares the transaction. Its commit goes to the home on n3, which does not respond.
    n3.process.send_signal(signal.SIGSTOP)
    # Some of its threads may run on for a moment after the signal.
    os.waitpid(n3.process.pid, os.WUNTRACED)
    transaction = "0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2"
    writes = [{"op": "put", "key": key, "text": "new"} for key in [home_key, locked_key]]
    body = json.dumps({"id": transaction, "writes": writes, "timeout_ms": 1000}).encode()
    assert http("POST", f"{n1.url}/transactions", body, {"Content-Type": "application/json"})[0] == 504

    page.goto(n1.url)
    verdict(page).to_contain_text("Node n3 does not respond.")
    expect(page.locator("#in-doubt td")).to_have_text([transaction, f"shard {shard}", f"shard {home}"])
    assert n1.by_shard("transactions_in_doubt")[shard] == 1
    code, findings = n1.doctor("--retries", "0")
    assert code == 9
    assert findings["transactions_in_doubt"]["detail"].endswith(f"waiting for shard {home}: {transaction}")

    page.route("**/diagnostics", lambda route: route.fulfill(status=403))
    expect(page.locator("#in-doubt")).to_contain_text("1 transaction; ids need an admin token")

    n3.process.send_signal(signal.SIGCONT)
    verdict(page).to_contain_text("All is well.")
    expect(page.locator("#in-doubt")).to_be_hidden()
    assert n1.get(locked_key) == n1.get(home_key)


def test_page_fits_a_phone(servers, page):
    name = "<b>" + "n" * 50
    node = servers.cluster_of_one(name, "--zone", name)
    node.put("k" * 1024, b"v" * 5000)
    page.set_viewport_size({"width": 320, "height": 640})
    page.goto(node.url)
    expect(page.locator("#nodes b")).to_have_text(name)
    assert page.evaluate("document.documentElement.scrollWidth") == 320
    page.get_by_role("link", name="Keys").click()
    page.locator("#key-list a").click()
    expect(page.get_by_label("Value")).to_be_in_viewport()
    assert page.evaluate("document.documentElement.scrollWidth") == 320


def test_addresses_stay_on_one_line_on_a_phone(servers, page):
    page.set_viewport_size({"width": 320, "height": 640})
    page.goto(servers.cluster()[0].url)
    expect(page.locator("#nodes small")).to_have_count(3)
    lines = "all => all.map(it => Math.round(it.offsetHeight / parseFloat(getComputedStyle(it).lineHeight)))"
    assert page.locator("#nodes small").evaluate_all(lines) == [1, 1, 1]


def test_policy_blocks_markup_and_other_origins(servers, browser):
    node, other = servers.single(), servers.single()
    with browser.new_page() as page:
        page.goto(node.url)
        assert page.evaluate("try { document.body.innerHTML = '<b>' } catch (error) { error.name }") == "TypeError"
        assert page.evaluate("url => fetch(url, {mode: 'no-cors'}).then(() => 'sent', () => 'blocked')", other.url + "/livez") == "blocked"
