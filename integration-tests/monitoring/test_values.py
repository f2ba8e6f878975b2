"""Expiry and the JSON view in the key browser."""

import json
import re

import pytest
from playwright.sync_api import expect

from servers import http


@pytest.fixture
def node(servers):
    return servers.single()


def listed(node):
    """Returns the listing's row of the only key."""
    [row] = json.loads(http("GET", f"{node.url}/keys")[1])["keys"]
    return row


def note(page):
    return expect(page.locator("#editor-note"))


def test_expiry_changes_without_the_value(page, node):
    node.put("a", b"old")
    before = listed(node)
    page.goto(f"{node.url}/#/keys?key=a")
    expect(page.locator("#value-facts")).to_contain_text("no expiry")
    page.get_by_label("Value").fill("unsaved")
    page.get_by_label("New expiry").fill("2d 90 min")
    page.keyboard.press("Enter")
    note(page).to_have_text("The expiry is set.")
    assert 49 * 3600 < listed(node)["ttl"] <= 49.5 * 3600
    expect(page.locator("#value-facts")).to_contain_text("expires in 2 d 1 h")
    expect(page.locator("#key-list small")).to_have_text("expires in 2 d 1 h · 3 B")
    page.get_by_role("button", name="Remove expiry").click()
    note(page).to_have_text("The expiry is removed.")
    assert listed(node) == before
    expect(page.get_by_label("Value")).to_have_value("unsaved")


def test_new_key_gets_folder_and_valid_expiry(page, node):
    page.goto(f"{node.url}/#/keys?prefix=job/")
    page.get_by_role("button", name="New key").click()
    page.keyboard.type("1")
    for invalid in ["0", "-5", "1.5h", "1 2", "3 weeks", "50000d"]:
        page.get_by_label("Value").fill(invalid)
        note(page).to_have_text("")
        page.get_by_label("New expiry").fill(invalid)
        page.keyboard.press("Enter")
        note(page).to_contain_text("Write the expiry as a time")
    page.get_by_label("New expiry").fill("9000")
    page.keyboard.press("Enter")
    expect(page).to_have_url(f"{node.url}/#/keys?key=job/1")
    assert 8000 < listed(node)["ttl"] <= 9000


def test_json_view_changes_no_token(page, node):
    value = '{"id":18446744073709551617,"id":[1.10,1e999,{ },"<b>\\",:\u202e"],\r\n"1":null}'
    node.put("a", value.encode())
    page.goto(f"{node.url}/#/keys?key=a")
    expect(page.locator("#json")).to_be_focused()
    assert page.locator("#json").text_content().splitlines() == [
        "{",
        '  "id": 18446744073709551617,',
        '  "id": [',
        "    1.10,",
        "    1e999,",
        "    {},",
        '    "<b>\\",:\\u202e"',
        "  ],",
        '  "1": null',
        "}",
    ]
    page.get_by_role("button", name="Save").click()
    note(page).to_have_text("Saved.")
    assert node.get("a") == value.encode()


def test_json_is_edited_as_text(page, node):
    node.put("a", b"[1]")
    page.goto(f"{node.url}/#/keys?key=a")
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Value").fill("[2")
    expect(page.locator("#as-json")).to_be_hidden()
    page.get_by_label("Value").fill("[2]")
    page.get_by_role("button", name="JSON").click()
    expect(page.locator("#json")).to_have_text("[ 2 ]")


def test_json_view_is_bounded(page, node):
    node.put("a", b"[" * 1000 + b"[]," * 20_000 + b"0" + b"]" * 1000)
    page.goto(f"{node.url}/#/keys?key=a")
    expect(page.locator("#json small")).to_have_text(re.compile("The rest is in the text"))
    assert max(map(len, page.locator("#json").text_content().splitlines())) < 80
