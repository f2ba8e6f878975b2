"""The files of `just dist`, and clean Debian containers to install them in. No container has a network."""

import os
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

DIST = Path(os.environ["TRANDB_DIST"])
PROGRAMS = ["trandb", "trandb-check", "trandb-server"]

# Only reached if a step hangs.
TIMEOUT_SECONDS = 300

# systemd makes control groups below the container's own, and mount namespaces for the service.
SYSTEMD_OPTIONS = ["--cgroupns=private", "--cap-add=SYS_ADMIN", "--security-opt=apparmor=unconfined", "--tmpfs=/run"]
BOOT = """
for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/systemd; do
    if [ -f $hierarchy/cgroup.procs ]; then mount -o remount,bind,rw $hierarchy; fi
done
exec /lib/systemd/systemd
"""


def run(*command, check=True):
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    assert not check or done.returncode == 0, f"{command} exits with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done


NATIVE = run("dpkg", "--print-architecture").stdout.strip()
ARCHITECTURES = sorted(path.stem.split("_")[-1] for path in DIST.glob("*.deb"))
(VERSION,) = {path.stem.split("_")[1] for path in DIST.glob("*.deb")}
(CLIENT_WHEEL,) = DIST.glob("trandb-*.whl")
CLIENT_NPM = DIST / f"trandb-{VERSION}.tgz"


def archive(architecture=NATIVE):
    (path,) = DIST.glob(f"trandb-*-linux-{architecture}.tar.gz")
    return path


def package(architecture=NATIVE):
    (path,) = DIST.glob(f"trandb_*_{architecture}.deb")
    return path


def wheel(architecture: str = NATIVE) -> Path:
    cpu = {"amd64": "x86_64", "arm64": "aarch64"}[architecture]
    (path,) = DIST.glob(f"trandb_server-*_{cpu}.whl")
    return path


def npm_package(architecture: str = NATIVE) -> Path:
    cpu = {"amd64": "x64", "arm64": "arm64"}[architecture]
    return DIST / f"trandb-server-linux-{cpu}-{VERSION}.tgz"


class Container:
    def __init__(self, name):
        self.name = name

    def run(self, script, check=True):
        return run("docker", "exec", self.name, "bash", "-euo", "pipefail", "-c", script, check=check)

    def output(self, script):
        return self.run(script).stdout.strip()

    def succeeds(self, script):
        return self.run(script, check=False).returncode == 0

    def wait_until(self, script):
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not self.succeeds(script):
            assert time.monotonic() < deadline, f"{script} keeps failing:\n{self.run('journalctl', check=False).stdout}"
            time.sleep(0.3)

    def wait_until_ready(self):
        self.wait_until("curl --fail http://127.0.0.1:8080/readyz")


@contextmanager
def container(*arguments):
    name = run("docker", "run", "--detach", "--network=none", *arguments).stdout.strip()
    try:
        yield Container(name)
    finally:
        run("docker", "rm", "--force", "--volumes", name)


@contextmanager
def debian(script, *options):
    """Runs `script` as process 1. The files of the release are in /dist."""
    variables = ["--env=TRANDB_ENDPOINT=http://127.0.0.1:8080", "--env=container=docker"]
    with container(*options, *variables, f"--volume={DIST}:/dist:ro", "trandb-debian", "sh", "-ec", script) as started:
        yield started


@pytest.fixture
def clean():
    with debian("exec sleep infinity") as started:
        yield started


@pytest.fixture
def booted():
    with debian(BOOT, *SYSTEMD_OPTIONS) as started:
        started.wait_until("systemctl is-active multi-user.target")
        yield started
