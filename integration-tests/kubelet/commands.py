"""Runs programs, and waits for conditions. The time limit only ends a run that hangs."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

LIMIT_SECONDS = 300


class CommandError(Exception):
    """A program has failed. The message has its output."""


def run(*command: str | Path, stdin: bytes = b"") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, timeout=LIMIT_SECONDS)
    if done.returncode != 0:
        raise CommandError(f"{' '.join(map(str, command))}\n{(done.stdout + done.stderr).decode()}")
    return done.stdout.decode().strip()


def error_of(action: Callable[[], object]) -> str:
    """Returns the output of the program at which `action` fails, or an empty string."""
    try:
        action()
    except CommandError as error:
        return str(error)
    return ""


def wait_until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + LIMIT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(1)
