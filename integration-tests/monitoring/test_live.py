"""Live updates of the key browser."""

import pytest
from playwright.sync_api import expect

from servers import eventually, http, trandb

# Without its time limit, only an event or a failure ends a watch.
NO_TIME_LIMITS = "AbortSignal.timeout = () => new AbortController().signal"


@pytest.fixture
def page(page):
    page.add_init_script(NO_TIME_LIMITS)
    return page


def names(page):
    return expect(page.locator("#key-list code"))


def wait_for_watchers(node, count):
    eventually(lambda: f"\ntrandb_watchers {count}\n".encode() in http("GET", f"{node.url}/metrics")[1])


def test_list_and_value_follow_writes(servers, page):
    node = servers.single()
    page.goto(f"{node.url}/#/keys?key=job/1")
    expect(page.locator("#editor-note")).to_have_text("The key job/1 has no value.")
    for value in ["first", "second"]:
        node.put("job/1", value.encode())
        expect(page.get_by_label("Value")).to_have_value(value)
    page.locator("#key-list a").focus()
    node.put("job/0", b"")
    names(page).to_have_text(["0", "1"])
    expect(page.locator("#key-list a:focus code")).to_have_text("1")
    node.put("job/1", b"last", {"TTL": "1"})
    expect(page.locator("#editor-note")).to_have_text("The key job/1 was deleted or has expired.")
    names(page).to_have_text(["0"])


def test_unsaved_text_survives_a_write(servers, page):
    node = servers.single()
    node.put("a", b"first")
    page.goto(f"{node.url}/#/keys?key=a")
    page.get_by_label("Value").fill("mine")
    node.put("a", b"theirs")
    expect(page.locator("#editor-note")).to_contain_text("The key has changed")
    expect(page.get_by_label("Value")).to_have_value("mine")
    with page.expect_response(lambda response: response.status == 412):
        page.get_by_role("button", name="Save").click()
    expect(page.locator("#editor-note")).to_contain_text("The key has changed")
    page.on("dialog", lambda dialog: dialog.accept())
    page.get_by_role("button", name="Open again").click()
    expect(page.get_by_label("Value")).to_have_value("theirs")


def test_only_a_visible_list_is_watched(servers, page):
    def set_hidden(is_hidden):
        page.evaluate("value => Object.defineProperty(document, 'hidden', {value, configurable: true})", is_hidden)
        page.evaluate("document.dispatchEvent(new Event('visibilitychange', {bubbles: true}))")

    node = servers.single()
    page.goto(f"{node.url}/#/keys")
    live, link = page.get_by_label("Live updates"), page.locator("header nav a")
    pairs = [(live.uncheck, live.check), (link.first.click, link.last.click), (lambda: set_hidden(True), lambda: set_hidden(False))]
    for number, (leave, come_back) in enumerate(pairs):
        wait_for_watchers(node, 1)
        leave()
        wait_for_watchers(node, 0)
        node.put(str(number), b"")
        come_back()
        names(page).to_have_count(number + 1)


def test_updates_resume_after_a_restart(servers, page):
    node = servers.single()
    node.put("old", b"")
    page.goto(f"{node.url}/#/keys")
    names(page).to_have_text(["old"])
    node.kill()
    expect(page.locator("#list-note")).to_have_text("The server does not respond.")
    servers.restart(node)
    wait_for_watchers(node, 1)
    node.put("new", b"")
    names(page).to_have_text(["new"])
    expect(page.locator("#list-note, #live-note")).to_have_text(["", ""])


def test_token_watches_its_prefix_and_polls_above_it(servers, page):
    file = servers.folder / "tokens"
    token = trandb("token", "new", "--append", file, "--read", "mine/", "--write", "mine/").stdout.strip()
    node = servers.single("--tokens", file)
    authorization = {"Authorization": f"Bearer {token}"}
    watches = []
    page.on("response", lambda response: "/watch?" in response.url and watches.append(response.status))
    page.add_init_script(f"sessionStorage.setItem('trandb-token', '{token}')")
    page.goto(f"{node.url}/#/keys")
    expect(page.locator("#totals")).to_have_text("0 keys · 0 B")
    expect(page.locator("#live-note")).to_contain_text("The token may not watch these keys.")
    node.put("mine/a", b"", authorization)
    names(page).to_have_text(["mine/"])
    assert watches == [403]
    page.locator("#key-list a").click()
    names(page).to_have_text(["a"])
    node.put("mine/b", b"", authorization)
    names(page).to_have_text(["a", "b"])
    assert set(watches[1:]) == {200}
