"""The shard of a key, as the server computes it."""

import re
from collections.abc import Iterable

from ._xxh3 import INPUT_BYTES_MAX, xxh3


class Sharding:
    def __init__(self, count: int, patterns: Iterable[str]) -> None:
        self._count, self._patterns = count, [_compile(pattern) for pattern in patterns]

    def shard_of(self, key: str) -> int | None:
        """Returns `None` if the key is too long for the hash."""
        if self._count == 1:
            return 0
        # The names of sessions have no partition.
        if self._patterns and not key.startswith("\0"):
            # Each match shortens the key, so the shortest one remains.
            for pattern in self._patterns:
                if partition := pattern.match(key):
                    key = partition[0]
        data = key.encode()
        return xxh3(data) % self._count if 0 < len(data) <= INPUT_BYTES_MAX else None


def _compile(pattern: str) -> re.Pattern[str]:
    """A `*` stands for all text up to the next character of the pattern."""
    first, *rest = pattern.split("*")
    return re.compile(re.escape(first) + "".join(f"[^{re.escape(text[0])}]*{re.escape(text)}" for text in rest))
