"""The wheels and the npm packages of this machine's architecture, in a container without a compiler."""

import shutil
import sys
from pathlib import Path

from conftest import CLIENT_NPM, CLIENT_WHEEL, VERSION, Container, debian, npm_package, run, wheel

PYTHON_PINS = Path(__file__).parents[3] / "client/python/requirements.txt"

PYTHON_TEST = f"""
import trandb

def test_fixture(trandb_client):
    trandb_client.put("name", "Ada")
    assert trandb_client.get_value("name") == b"Ada"
    assert trandb.__version__ == "{VERSION}"
"""

NODE_TEST = f"""
import assert from "node:assert/strict";
import {{ test }} from "node:test";
import {{ VERSION }} from "trandb";
import {{ startTestServer }} from "trandb/testing";

test("helper", async (t) => {{
  const {{ client }} = await startTestServer(t);
  await client.put("name", "Ada");
  assert.equal((await client.get("name")).text, "Ada");
  assert.equal(VERSION, "{VERSION}");
}});
"""


def check_server_package(machine: Container, *, install: str, test: str, programs: str) -> None:
    """The command `test` finds a server only after `install`, although the folder `programs` is not on the PATH."""
    assert not machine.succeeds("command -v cargo cc trandb-server")
    assert "Install the package trandb-server" in machine.run(test, check=False).stdout
    machine.run(install)
    machine.run(test)
    assert "/chosen" in machine.run(f"TRANDB_SERVER=/chosen {test}", check=False).stdout

    machine.run(f"{programs}/trandb-server --listen 127.0.0.1:8080 >/tmp/log 2>&1 &")
    machine.wait_until_ready()
    machine.run(f"{programs}/trandb put name Ada")
    assert machine.output(f"{programs}/trandb get name") == "Ada"


def find_program(name: str) -> Path:
    path = shutil.which(name)
    assert path, f"{name} is not on the PATH"
    return Path(path).resolve()


def test_pip_installs_the_programs_and_the_fixture(tmp_path: Path) -> None:
    # The container has Python 3.11, and no network.
    download = [sys.executable, "-m", "pip", "download", "--python-version=3.11", "--only-binary=:all:"]
    run(*download, "--constraint", PYTHON_PINS, "--dest", tmp_path, CLIENT_WHEEL, "pytest")
    install = "venv/bin/pip install --no-index --find-links /wheels"
    with debian("exec sleep infinity", "--workdir=/project", f"--volume={tmp_path}:/wheels:ro") as machine:
        machine.run(f"python3 -m venv venv; {install} /dist/{CLIENT_WHEEL.name} pytest")
        machine.run(f"echo '{PYTHON_TEST}' >test_name.py")
        check_server_package(
            machine, install=f"{install} /dist/{wheel().name}", test="venv/bin/pytest", programs="venv/bin"
        )


def test_npm_installs_the_programs_and_the_helper() -> None:
    # Debian 12's Node.js is too old for the client, so the container borrows that of this machine.
    node, npm = find_program("node"), find_program("npm").parents[1]
    volumes = [f"--volume={node}:/usr/local/bin/node:ro", f"--volume={npm}:/npm:ro"]
    install = "/npm/bin/npm-cli.js install --offline --ignore-scripts"
    with debian("exec sleep infinity", "--workdir=/project", *volumes) as machine:
        machine.run(f"{install} /dist/{CLIENT_NPM.name}")
        machine.run(f"echo '{NODE_TEST}' >name.test.mjs")
        check_server_package(
            machine,
            install=f"{install} /dist/{npm_package().name}",
            test="node --test name.test.mjs",
            programs="node_modules/.bin",
        )
