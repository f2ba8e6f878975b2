"""Takes the pictures in `docs/images`, and measures the page: `just monitoring-test -s pictures.py`."""

import json
import math
import random
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from playwright.sync_api import expect

from servers import BINARIES, ROOT, eventually, http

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


def send_requests(node, stop):
    """Sends a slow wave of reads, writes and transactions."""
    while not stop.wait(0.02 + 0.008 * math.sin(time.monotonic() / 5)):
        key, kind = f"user/{int(random.paretovariate(0.4)) % 5000}", random.random()
        value = json.dumps({"name": "Ada Lovelace", "city": "London", "visits": random.randrange(100)}, indent=2)
        if kind < 0.65:
            http("GET", node.key_url(key))
        elif kind < 0.93:
            http("PUT", node.key_url(key), value.encode())
        else:
            writes = [{"op": "put", "key": name, "text": value} for name in [key, f"visit/{random.randrange(9999)}"]]
            http("POST", f"{node.url}/transactions", json.dumps({"writes": writes}).encode(), {"Content-Type": "application/json"})


def test_pictures(servers, browser):
    n1, n2, n3 = servers.cluster("--memory-limit", "256MiB", on_disk=True)
    for number in range(48):
        n1.put(f"video/{number}", bytes(1 << 20))
    config = {"name": "shop", "owner_id": 2**64 - 1, "regions": ["eu", "us"], "limits": {"cart": 50, "strict": True}}
    n1.put("config", json.dumps(config).encode(), {"TTL": "9000"})
    n1.put("leader", b"worker-2", {"TTL": "600"})
    n1.put_all([f"order/2026/{number}" for number in range(1200)], "paid")
    stop = threading.Event()
    clients = servers.stack.enter_context(ThreadPoolExecutor(5))
    servers.stack.callback(stop.set)
    for _ in range(5):
        clients.submit(send_requests, n1, stop)
    page = browser.new_page(viewport={"width": 1200, "height": 600}, device_scale_factor=1.5)
    time.sleep(62)
    page.goto(n1.url)
    expect(page.locator("#requests dd").first).not_to_have_text("–")
    page.wait_for_timeout(1500)
    page.screenshot(path=IMAGES / "page.png", full_page=True)

    page.get_by_role("link", name="Keys").click()
    page.get_by_role("link", name="config").click()
    expect(page.locator("#json")).to_be_focused()
    expect(page.locator("#totals")).to_contain_text("keys")
    page.screenshot(path=IMAGES / "page-keys.png", full_page=True)

    page.get_by_role("link", name="Overview").click()
    page.emulate_media(color_scheme="dark")
    n3.kill()
    page.wait_for_timeout(15_000)
    page.screenshot(path=IMAGES / "page-node-down.png", full_page=True)

    # The majority is lost in the middle of many transactions.
    servers.spawn(BINARIES / "trandb", "--endpoint", n1.url, "bank")
    page.wait_for_timeout(3000)
    n2.kill()
    expect(page.locator("#in-doubt")).to_be_visible()
    page.wait_for_timeout(5000)
    page.emulate_media(color_scheme="light")
    page.set_viewport_size({"width": 390, "height": 844})
    page.screenshot(path=IMAGES / "page-phone.png")
