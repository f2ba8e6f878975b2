"""Suites as running processes."""

import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from suites import Suite

POLL_SECONDS = 0.1

GRACE_SECONDS = 20
"""The time in which an interrupted suite can remove its containers and files."""


@dataclass
class Result:
    suite: Suite
    seconds: float
    cpu_seconds: float
    output: str
    problems: list[str]
    """Empty if the suite has passed."""


class Job:
    """A suite in a process group of its own. Its output goes to a log."""

    def __init__(self, suite: Suite, tree: Path, log: Path, environment: dict[str, str], lock: int) -> None:
        self.suite = suite
        self._log = log
        self._began = time.monotonic()
        self._ended: Result | None = None
        # The shell holds the cache's lock, and does not pass it on.
        script = f"{{ {suite.command}\n}} {lock}>&-"
        # Not a pipe, whose reader would also wait for any process that the suite has left behind.
        with log.open("wb") as output:
            self._process = subprocess.Popen(
                [*(["nice", "-n", "19"] if suite.background else []), "bash", "-euo", "pipefail", "-c", script],
                cwd=tree,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                process_group=0,
                pass_fds=[lock],
            )

    def poll(self) -> Result | None:
        """Returns the result once the suite has ended, and kills what it has left behind."""
        if self._ended is None:
            process, status, usage = os.wait4(self._process.pid, os.WNOHANG)
            if process == 0:
                return None
            code = self._process.returncode = os.waitstatus_to_exitcode(status)
            self._signal(signal.SIGKILL)
            self._ended = Result(
                self.suite,
                seconds=time.monotonic() - self._began,
                cpu_seconds=usage.ru_utime + usage.ru_stime,
                output=self._log.read_text(errors="replace"),
                problems=[f"exit code {code}"] if code else [],
            )
        return self._ended

    def follow(self, others: list["Job"]) -> Result:
        """Prints the output until the suite ends. Meanwhile it notes when the other jobs end."""
        with self._log.open("rb") as log:
            while True:
                result = self.poll()
                sys.stdout.buffer.write(log.read())
                sys.stdout.flush()
                if result:
                    return result
                for other in others:
                    other.poll()
                time.sleep(POLL_SECONDS)

    def stop(self) -> None:
        """Interrupts the suite as Ctrl-C would, and kills it if that does not end it."""
        if self.poll():
            return
        self._signal(signal.SIGINT)
        deadline = time.monotonic() + GRACE_SECONDS
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(GRACE_SECONDS)
        while self._signal(0) and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
        self._signal(signal.SIGKILL)

    def _signal(self, number: int) -> bool:
        """Returns whether the group still has a process."""
        try:
            os.killpg(self._process.pid, number)
        except (ProcessLookupError, PermissionError):
            return False
        return True
