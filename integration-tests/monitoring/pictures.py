"""Takes the pictures in `docs/images`, and measures the page. It needs optimized programs:

cargo build --release --workspace --bin trandb-server --bin trandb --bin trandb-bench
TRANDB_SERVER=$PWD/target/release/trandb-server just _monitoring-test -s pictures.py
"""

import json
import re
import statistics

from playwright.sync_api import expect

from servers import BINARIES, ROOT, eventually, http, trandb

IMAGES = ROOT / "docs" / "images"


def test_size_and_first_paint(servers, browser):
    node = servers.single()
    times = []
    for _ in range(21):
        # A new context has no cache and no connection.
        with browser.new_page() as page:
            page.wait_for_timeout(1000)
            size = len(page.goto(node.url).body())
            times.append(eventually(lambda: page.evaluate("performance.getEntriesByName('first-contentful-paint')[0]?.startTime")))
    print(f"\n{size} bytes; first contentful paint: median {statistics.median(times):.0f} ms, {min(times):.0f} to {max(times):.0f}")


def shards_led(node):
    status = json.loads(http("GET", f"{node.url}/cluster")[1])
    return sum(group["shard"] is not None and group["role"] == "leader" for group in status["groups"])


def above(page, selector):
    """Returns the area of the page above an element."""
    return {"x": 0, "y": 0, "width": page.viewport_size["width"], "height": page.locator(selector).bounding_box()["y"] - 1}


def test_pictures(servers, browser):
    n1, n2, n3 = servers.cluster("--memory-limit", "256MiB", on_disk=True)
    for number in range(48):
        n1.put(f"video/{number}", bytes(1 << 20))
    config = {"name": "shop", "owner_id": 2**64 - 1, "regions": ["eu", "us"], "limits": {"cart": 50, "strict": True}}
    n1.put("config", json.dumps(config).encode(), {"TTL": "9000"})
    n1.put("leader", b"worker-2", {"TTL": "600"})
    n1.put_all([f"order/2026/{number}" for number in range(1200)], "paid")
    # No client calls n1, and n1 leads no shard: its page shows the work of the other nodes.
    trandb("--endpoint", n1.url, "cluster", "leader-zone", "zone-b").check_returncode()
    eventually(lambda: shards_led(n2) == 4)
    page = browser.new_page(viewport={"width": 1200, "height": 600}, device_scale_factor=1.5)
    page.goto(f"{n1.url}/#/keys")
    page.get_by_role("link", name="config").click()
    expect(page.locator("#json")).to_be_focused()
    expect(page.locator("#totals")).to_contain_text("keys")
    page.screenshot(path=IMAGES / "page-keys.png", full_page=True)

    # The keys of the benchmark are in no folder, so the load begins after the picture of the keys.
    page.get_by_role("link", name="Overview").click()
    servers.spawn(BINARIES / "trandb-bench", "load", n2.address, "--rate", "4000", "--writes", "25", "--seconds", "300")
    servers.spawn(BINARIES / "trandb", "--endpoint", n2.url, "bank", "--clients", "4", "--duration", "5m")
    page.wait_for_timeout(70_000)
    expect(page.locator("#requests dd").first).to_have_text(re.compile(r"^\d{4}$"))
    expect(page.locator("#verdict h2")).to_have_text("All is well.")
    # The README has no room for the events.
    page.screenshot(path=IMAGES / "page.png", full_page=True, clip=above(page, "#events"))

    page.emulate_media(color_scheme="dark")
    n3.kill()
    page.wait_for_timeout(15_000)
    page.screenshot(path=IMAGES / "page-node-down.png", full_page=True)

    n2.kill()
    expect(page.locator("#verdict h2")).to_have_text("Nodes n2 and n3 do not respond.")
    page.wait_for_timeout(5000)
    page.emulate_media(color_scheme="light")
    page.set_viewport_size({"width": 390, "height": 844})
    page.screenshot(path=IMAGES / "page-phone.png")
