"""The last backup and the claims, in the page and in the doctor."""

import json
import re
import time

from playwright.sync_api import expect

from servers import eventually, http, trandb
from test_access import create_key, new_token, sign_in
from test_page_parts import replace_gauges

MIRROR = "00000000000000aa"
RESTORE = "00000000000000bb"


def take_claim(node, claim_id, prefix, purpose, token=None):
    body = json.dumps({"claim": {"id": claim_id, "prefix": prefix, "purpose": purpose, "action": "take"}})
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    assert http("POST", f"{node.url}/transactions", body.encode(), headers)[0] == 200


def last_backup(node):
    return json.loads(trandb("--endpoint", node.url, "--json", "doctor").stdout)["last_backup"]


def test_mirror_is_shown_and_is_no_problem(servers, page):
    node = servers.single()
    take_claim(node, MIRROR, "<b>`\u202e/", "mirror")
    page.goto(node.url)
    expect(page.locator("#claim-rows td")).to_have_text([r"<b>`\u{202e}/", "mirror", MIRROR])
    expect(page.locator("#verdict h2")).to_have_text("All is well.")
    assert node.doctor()[0] == 0

    page.get_by_role("link", name="Keys").click()
    create_key(page, "<b>`\u202e/a")
    expect(page.locator("#editor-note.problem")).to_contain_text("These keys are a mirror of another database")


def test_restore_is_a_problem_until_its_claim_and_its_key_are_gone(servers, page):
    node = servers.single()
    node.put("trandb/restore", b"{}")
    take_claim(node, RESTORE, "", "restore")
    page.goto(node.url)
    expect(page.locator("#verdict h2")).to_have_text("A restore is not finished.")
    code, findings = node.doctor()
    assert (code, RESTORE in findings["restore_unfinished"]["detail"]) == (9, True)

    trandb("--endpoint", node.url, "claim", "end", RESTORE, "--yes").check_returncode()
    expect(page.locator("#claims")).to_be_hidden()
    assert node.doctor()[0] == 0


def test_token_without_keys_sees_the_overview(servers, page):
    file = servers.folder / "tokens"
    writer, viewer = new_token(file, "--read", "a/", "--write", "a/"), new_token(file)
    node = servers.single("--tokens", file)
    take_claim(node, RESTORE, "a/", "restore", writer)
    page.goto(node.url)
    sign_in(page, viewer)
    expect(page.locator("#shards li")).to_have_count(16)
    expect(page.locator("#claims")).to_be_hidden()
    assert node.doctor("--token", viewer)[0] == 0
    assert "restore_unfinished" in node.doctor("--token", writer)[1]


def test_keys_without_a_backup_are_a_warning(servers, page):
    node = servers.single()
    node.put("a", b"1")
    code, findings = node.doctor()
    assert (code, findings["no_backup"]["severity"], last_backup(node)) == (0, "warning", None)
    page.goto(node.url)
    expect(page.locator("#verdict h2")).to_have_text("All is well.")
    expect(page.locator("#backups-card")).to_be_hidden()


def test_last_backup_is_shown(servers, page):
    node = servers.single("--backup-dir", servers.folder / "backups", "--backup-every", "1s", "--backup-follow", "1h")
    node.put("a", b"1")
    page.goto(node.url)
    expect(page.locator("#backups small")).to_have_text([re.compile(" ago, "), "1 s", re.compile(" ago, ")])
    eventually(lambda: last_backup(node))
    assert "no_backup" not in node.doctor()[1]


def test_overdue_backup_is_a_problem(servers, page):
    node = servers.single()
    node.put("a", b"1")
    gauges = {"backup_last_success_timestamp_seconds": time.time() - 3 * 86_400 - 60, "backup_interval_seconds": 3600}
    # A continuous backup does not make up for it.
    replace_gauges(page, node, **gauges, backup_followed_timestamp_seconds=time.time())
    page.goto(node.url)
    expect(page.locator("#verdict h2")).to_have_text("The last backup is 3 d old.")
