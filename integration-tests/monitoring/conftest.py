"""Fixtures for the tests of the page, the doctor and the dashboard: `just monitoring-test`."""

import contextlib
import os
import shutil

import pytest
from playwright.sync_api import expect, sync_playwright

from servers import TIMEOUT_SECONDS, Servers, trandb

expect.set_options(timeout=TIMEOUT_SECONDS * 1000)


@pytest.fixture
def servers(tmp_path):
    with contextlib.ExitStack() as stack:
        yield Servers(stack, tmp_path)


@pytest.fixture
def peer_tls(tmp_path):
    """The flags for TLS between nodes. The folder `certs` gets certificates for five days."""
    certs = tmp_path / "certs"
    trandb("certs", certs, "--days", "5").check_returncode()
    return ["--peer-tls-cert", certs / "peer.pem", "--peer-tls-key", certs / "peer.key", "--peer-tls-ca", certs / "peer-ca.pem"]


@pytest.fixture(scope="session")
def browser():
    program = shutil.which(os.environ.get("CHROMIUM", "chromium"))
    assert program, "install Chromium, or name its program in CHROMIUM"
    with sync_playwright() as playwright:
        # A name for loopback that is no secure context.
        yield playwright.chromium.launch(executable_path=program, args=["--host-resolver-rules=MAP db.test 127.0.0.1", "--no-proxy-server"])


@pytest.fixture
def page(browser):
    """A tab. An exception or a violation of the page's policy fails the test."""
    page = browser.new_page(ignore_https_errors=True)
    errors = []
    page.on("pageerror", lambda error: errors.append(error.message))
    page.on("console", lambda line: "Content Security Policy" in line.text and errors.append(line.text))
    yield page
    page.close()
    assert errors == []
