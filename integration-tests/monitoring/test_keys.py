"""The editor of the key browser."""

import urllib.parse

import pytest
from playwright.sync_api import expect

from servers import http, trandb

MARKUP = """</textarea></script><img src=x onerror="document.title='owned'">&amp;"""


@pytest.fixture
def node(servers):
    return servers.single()


def open_only_key(page, node):
    page.goto(f"{node.url}/#/keys")
    page.locator("#key-list a").click()
    expect(page.get_by_label("Value")).to_be_focused()


def press(page, button, note):
    page.get_by_role("button", name=button, exact=True).click()
    expect(page.locator("#editor-note")).to_contain_text(note)


@pytest.mark.parametrize("key, shown_key, value, shown_value", [
    (MARKUP, MARKUP, MARKUP.encode(), MARKUP),
    ("../a?b#c%2F+ é", "../a?b#c%2F+ é", "\ufeffé\n".encode(), "\ufeffé\n"),
    ("a\n\0\u202e\\", r"a\u{a}\u{0}\u{202e}\\", b"a\r\n", "61 0d 0a"),
    ("__proto__", "__proto__", b"\xff\x00", "ff 00"),
], ids=["markup", "url", "control", "binary"])
def test_hostile_text_stays_text(page, node, key, shown_key, value, shown_value):
    node.put(key, value)
    page.goto(f"{node.url}/#/keys?key={urllib.parse.quote(key)}")
    expect(page.locator("#key")).to_have_value(shown_key)
    expect(page.locator("#key-list code")).to_have_text(shown_key.replace("#", "/").split("/")[-1])
    page.locator("#key-list a").click()
    expect(page.get_by_label("Value")).to_be_focused()
    expect(page.get_by_label("Value")).to_have_value(shown_value)
    press(page, "Save", "Saved.")
    assert node.get(key) == value
    assert page.locator("img").count() == 0


def test_concurrent_writes_are_not_overwritten(page, node):
    node.put("a", b"first")
    open_only_key(page, node)
    page.get_by_label("Live updates").uncheck()
    page.get_by_label("Value").fill("mine")
    node.put("a", b"second")
    page.on("dialog", lambda dialog: dialog.accept())
    page.get_by_label("New expiry").fill("1")
    for button in ["Save", "Delete", "Set expiry"]:
        with page.expect_response(lambda response: response.status == 412):
            press(page, button, "The key has changed")
    page.get_by_role("button", name="New key").click()
    page.keyboard.type("a")
    press(page, "Save", "This key exists already.")
    assert node.get("a") == b"second"


def test_large_value_is_downloaded(page, node):
    value = bytes(range(256)) * 2048
    node.put("large", value)
    open_only_key(page, node)
    expect(page.locator("#save")).to_be_disabled()
    with page.expect_download() as download:
        page.get_by_role("button", name="Download").click()
    assert download.value.path().read_bytes() == value


@pytest.mark.parametrize(("size", "is_editable"), [(256 * 1024, True), (256 * 1024 + 1, False)])
def test_values_are_edited_up_to_256_kib(page, node, size, is_editable):
    node.put("a", (b"a" * 63 + b"\n") * (size // 64) + b"a" * (size % 64))
    open_only_key(page, node)
    expect(page.get_by_label("Value")).to_be_editable(editable=is_editable)


def test_large_value_is_deleted(page, node):
    node.put("a", bytes(512 * 1024))
    open_only_key(page, node)
    page.on("dialog", lambda dialog: dialog.accept())
    press(page, "Delete", "Deleted.")
    assert node.get("a") is None


def test_keyboard_creates_edits_and_deletes(page, node):
    def activate(text, step="Tab"):
        for _ in range(15):
            page.keyboard.press(step)
            if page.evaluate("document.activeElement.textContent").startswith(text):
                return page.keyboard.press("Enter")
        raise AssertionError(f"{step} does not reach {text}")

    page.goto(node.url)
    activate("Keys")
    expect(page.locator("#totals")).to_have_text("0 keys · 0 B")
    activate("New key")
    page.keyboard.type("greeting")
    page.keyboard.press("Tab")
    page.keyboard.type("world")
    activate("Save")
    expect(page.locator("#totals")).to_have_text("1 key · 5 B")
    activate("greeting", "Shift+Tab")
    expect(page.get_by_label("Value")).to_be_focused()
    page.keyboard.type("hello ")
    activate("Save")
    expect(page.locator("#editor-note")).to_have_text("Saved.")
    assert node.get("greeting") == b"hello world"
    page.on("dialog", lambda dialog: dialog.accept())
    activate("Delete")
    expect(page.locator("#editor-note")).to_have_text("Deleted.")
    assert node.get("greeting") is None


def test_save_keeps_the_expiry(page, node):
    node.put("a", b"first")
    open_only_key(page, node)
    # A new expiry keeps the version, so the page cannot rely on what it has read.
    assert http("POST", f"{node.key_url('a')}/ttl", headers={"TTL": "5000"})[0] < 300
    press(page, "Save", "Saved.")
    expect(page.locator("#value-facts")).to_contain_text("expires in")
    assert 0 < int(trandb("--endpoint", node.url, "ttl", "a").stdout) <= 5000
