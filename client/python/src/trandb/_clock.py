"""The clock of all deadlines, ages and leases."""

import sys
import time


def now() -> float:
    """Returns monotonic seconds that include a suspend of the machine. `time.monotonic` does that only on Windows."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "win32":
        return time.monotonic()
    else:
        return time.clock_gettime(time.CLOCK_MONOTONIC)


class Deadline:
    """The end of an attempt: `patience` seconds after its last progress, and at `limit` at the latest."""

    __slots__ = ("_limit", "_patience", "at", "began_at", "connect_timeout")

    def __init__(self, patience: float, limit: float, connect_timeout: float) -> None:
        self._patience, self._limit = patience, limit
        self.began_at = now()
        self.at = min(self.began_at + patience, limit)
        self.connect_timeout = connect_timeout
        """The time for a new connection, with the lookup of its name."""

    def limit_to(self, seconds: float) -> None:
        """Limits the whole attempt, whatever its progress."""
        self._limit = min(self._limit, self.began_at + seconds)
        self.at = min(self.at, self._limit)

    def extend(self) -> None:
        """Records that bytes were sent or received."""
        self.at = min(now() + self._patience, self._limit)
