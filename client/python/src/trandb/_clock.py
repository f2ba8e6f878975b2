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
