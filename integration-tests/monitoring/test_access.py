"""The page and the doctor with tokens and TLS."""

import gzip

import pytest
from playwright.sync_api import expect

from servers import eventually, trandb


def new_token(file, *rights):
    return trandb("token", "new", "--append", file, *rights).stdout.strip()


def sign_in(page, token):
    expect(page.get_by_label("Token")).to_be_focused()
    page.keyboard.insert_text(token)
    with page.expect_navigation():
        page.keyboard.press("Enter")


def create_key(page, key):
    page.get_by_role("button", name="New key").click()
    page.locator("#key").fill(key)
    page.keyboard.press("Enter")


def record_password_dialogs(page):
    """Returns a list that receives each challenge for which the browser would open its own dialog."""
    challenges = []
    protocol = page.context.new_cdp_session(page)

    def cancel(event):
        challenges.append(event["authChallenge"])
        protocol.send("Fetch.continueWithAuth", {"requestId": event["requestId"], "authChallengeResponse": {"response": "CancelAuth"}})

    protocol.on("Fetch.requestPaused", lambda event: protocol.send("Fetch.continueRequest", {"requestId": event["requestId"]}))
    protocol.on("Fetch.authRequired", cancel)
    protocol.send("Fetch.enable", {"handleAuthRequests": True})
    return challenges


@pytest.mark.parametrize("host", ["localhost", "db.test"])
def test_page_avoids_the_password_dialog(servers, page, host):
    file = servers.folder / "tokens"
    new_token(file)
    url = servers.single("--tokens", file, "--allowed-hosts", host).url.replace("127.0.0.1", host)
    challenges = record_password_dialogs(page)
    page.goto(url)
    expect(page.locator("#verdict")).to_contain_text("This server needs a token.")
    assert challenges == []
    page.goto(f"{url}/cluster")
    assert len(challenges) == 1


def test_page_has_its_tokens_rights(servers, page):
    file = servers.folder / "tokens"
    token = new_token(file, "--read", "mine/", "--write", "mine/")
    node = servers.single("--tokens", file, "--allowed-hosts", "db.test")
    page.goto(f"{node.url}/#/keys".replace("127.0.0.1", "db.test"))
    sign_in(page, "wrong")
    expect(page.locator("#verdict")).to_contain_text("The token was refused.")
    sign_in(page, token)
    create_key(page, "mine/a")
    expect(page.locator("#key-list code")).to_have_text(["a"])
    create_key(page, "theirs/a")
    expect(page.locator("#editor-note.problem")).to_contain_text("token")
    assert page.evaluate("[Object.values(sessionStorage), localStorage.length, document.cookie]") == [[token], 0, ""]
    page.get_by_role("button", name="Sign out").click()
    sign_in(page, token)
    expect(page.locator("#keys")).to_be_visible()

    new_token(servers.folder / "others")
    (servers.folder / "others").replace(file)
    expect(page.locator("#verdict")).to_contain_text("The token was refused.")
    expect(page.locator("#keys")).to_be_hidden()


def test_protected_cluster_is_examined(servers, page, peer_tls):
    file, certs, bundle = (servers.folder / name for name in ["tokens", "certs", "bundle"])
    admin, viewer = new_token(file, "--admin"), new_token(file)
    node = servers.cluster("--tokens", file, "--tls-cert", certs / "server.pem", "--tls-key", certs / "server.key", *peer_tls)[0]
    node.url = f"https://{node.address}"

    def findings(token):
        return node.doctor("--ca-cert", certs / "ca.pem", "--token", token, "--bundle", bundle)[1]

    assert findings(admin)["certificate_expiring"]["nodes"] == ["n1", "n2", "n3"]
    assert "no_diagnostics" in findings(viewer)
    assert trandb("--endpoint", node.url, "--ca-cert", certs / "ca.pem", "doctor").returncode == 4
    page.goto(f"{node.url}/#/keys")
    sign_in(page, admin)
    expect(page.locator("#verdict")).to_contain_text("The certificate of the client port expires within 5 days.")
    create_key(page, "a")
    expect(page.locator("#editor-note")).to_have_text("Saved.")

    # A token is pasted into the file instead of its line.
    with file.open("a") as lines:
        lines.write(f'"{admin}"\n')
    expect(page.locator("#verdict")).to_contain_text("The tokens files are invalid.")
    eventually(lambda: "reload_failing" in findings(admin))
    packed = gzip.decompress(bundle.read_bytes()).decode()
    assert "not reloaded" in packed and "slow.json" in packed
    assert [line for line in packed.splitlines() if admin in line] == []
