"""Folders, totals and links of the key browser."""

import re

import pytest
from playwright.sync_api import expect


@pytest.fixture
def node(servers):
    return servers.single()


def names(page):
    return expect(page.locator("#key-list code"))


def totals(page):
    return expect(page.locator("#key-list small"))


def click(page, name):
    page.locator("#key-list a").filter(has=page.get_by_text(name, exact=True)).click()


def test_folder_is_skipped_without_losing_its_neighbours(page, node):
    last = "a/\U0010ffff\U0010ffff"
    node.put_all(["a", "a.", "a/", *(f"a/{number:03}" for number in range(250)), last, "a0", "b/c/d", "b/e"], "xy")
    page.goto(f"{node.url}/#/keys")
    names(page).to_have_text(["a", "a.", "a/", "a0", "b/"])
    totals(page).to_have_text(["2 B", "2 B", "252 keys · 504 B", "2 B", "2 keys · 4 B"])
    expect(page.locator("#totals")).to_have_text("257 keys · 514 B")
    click(page, "a/")
    click(page, "(this folder's name)")
    expect(page.locator("#key")).to_have_value("a/")


def test_large_folder_costs_few_requests_until_its_size_is_wanted(page, node):
    node.put_all([*(f"large/{number}" for number in range(10_240)), "small/a"], "x")
    urls = []
    page.on("request", lambda request: re.search(r"/(keys|count)\?", request.url) and urls.append(request.url))
    page.add_init_script("addEventListener('DOMContentLoaded', () => document.getElementById('live').checked = false)")
    page.goto(f"{node.url}/#/keys")
    totals(page).to_have_text(["10,240 keys", "1 key"])
    assert len(urls) == 4, urls
    page.get_by_role("button", name="Add up sizes").click()
    totals(page).to_have_text(["10,240 keys · 10 KiB", "1 key · 1 B"])
    node.put_all([f"large/more/{number}" for number in range(1024)], "x")
    page.get_by_label("Live updates").check()
    totals(page).to_have_text(["11,264 keys · ≈ 11 KiB", "1 key · ≈ 1 B"])


def test_pages_have_fifty_rows_within_a_prefix(page, node):
    rows = [f"a+ &{number:02}{'/' if number % 2 == 0 else ''}" for number in range(52)]
    node.put_all(["0", *rows, *(f"{row}x" for row in rows[::2]), "z"], "")
    page.goto(f"{node.url}/#/keys")
    page.get_by_label("Keys that start with").fill("a+ &")
    page.keyboard.press("Enter")
    names(page).to_have_text(rows[:50])
    page.get_by_role("link", name="Next page").click()
    names(page).to_have_text(rows[50:])
    expect(page.locator("#totals")).to_have_text("78 keys · 0 B")
    expect(page.locator("#next-page")).to_be_hidden()
    page.get_by_role("link", name="First page").click()
    names(page).to_have_text(rows[:50])


def test_tuple_keys_have_folders(page, node):
    node.put_all(["user#!a7#", "user#!a7#name#", "user#!a8#"], "x")
    page.goto(f"{node.url}/#/keys")
    click(page, "user#")
    names(page).to_have_text(["!a7#", "!a8#"])
    totals(page).to_have_text(["2 keys · 2 B", "1 B"])
    click(page, "!a8#")
    page.reload()
    expect(page.locator("#key")).to_have_value("user#!a8#")
    expect(page.locator("#path a")).to_have_text(["All keys", "user#"])


def test_links_and_history_lead_to_folders_and_keys(page, node):
    node.put("a/b c/d?é", b"deep")
    page.goto(f"{node.url}/#/keys")
    for name in ["a/", "b c/", "d?é"]:
        click(page, name)
    expect(page).to_have_url(f"{node.url}/#/keys?key=a/b+c/d%3F%C3%A9")
    page.reload()
    expect(page.get_by_label("Value")).to_have_value("deep")
    expect(page.locator("#path a")).to_have_text(["All keys", "a/", "b c/"])
    page.go_back()
    expect(page.locator("#editor")).to_be_hidden()
    page.go_back()
    names(page).to_have_text(["b c/"])
    page.get_by_role("link", name="Overview").click()
    page.get_by_role("link", name="Keys", exact=True).click()
    expect(page).to_have_url(f"{node.url}/#/keys?prefix=a/")
    page.get_by_role("link", name="All keys").click()
    names(page).to_have_text(["a/"])


def test_colon_ends_a_folder_too(page, node):
    node.put_all([*(f"cache:page:{number}" for number in range(200)), "cache:a/b", "cache:\uffff", "cache:😀:"], "x")
    page.goto(f"{node.url}/#/keys")
    click(page, "cache:")
    totals(page).to_have_text(["1 key · 1 B", "200 keys · 200 B", "1 B", "1 key · 1 B"])
    click(page, "page:")
    click(page, "0")
    expect(page).to_have_url(f"{node.url}/#/keys?key=cache:page:0")
    expect(page.locator("#path a")).to_have_text(["All keys", "cache:", "page:"])


def test_phone_shows_the_open_key_above_the_list(page, node):
    node.put_all([f"{number:02}" for number in range(50)], "x")
    page.set_viewport_size({"width": 375, "height": 667})
    page.goto(f"{node.url}/#/keys")
    click(page, "40")
    expect(page.get_by_label("Value")).to_be_in_viewport()
    expect(page.locator("#key")).to_be_in_viewport()
    assert page.locator("#editor").bounding_box()["y"] < page.locator("#key-list").bounding_box()["y"]


def test_keyboard_enters_folders(page, node):
    node.put("a/b/c", b"deep")
    page.goto(f"{node.url}/#/keys")
    page.locator("#key-list a").focus()
    for name in ["b/", "c"]:
        page.keyboard.press("Enter")
        expect(page.locator("#key-list a:focus code")).to_have_text(name)
    page.keyboard.press("Enter")
    expect(page.get_by_label("Value")).to_be_focused()


def test_back_button_asks_before_it_discards_changes(page, node):
    node.put("a", b"old")
    page.goto(f"{node.url}/#/keys")
    click(page, "a")
    expect(page.get_by_label("Value")).to_be_focused()
    page.get_by_label("Value").fill("new")
    with page.expect_event("dialog") as question:
        page.evaluate("history.back()")
    question.value.dismiss()
    expect(page).to_have_url(f"{node.url}/#/keys?key=a")
    expect(page.get_by_label("Value")).to_have_value("new")
