"""Numbered keys with a common prefix, and the values that a sample of them must have."""

import threading
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import quote

from client import MEMORY_FULL, Client, Reply

OPERATIONS_MAX = 1024
SAMPLE_KEYS = 16


def make_value(tag: bytes, size: int) -> bytes:
    return (tag * (size // len(tag) + 1))[:size]


def split_batches(numbers: range, bytes_each: int, batch_bytes: int = 256 << 10) -> list[range]:
    length = max(1, min(OPERATIONS_MAX, batch_bytes // bytes_each))
    return [numbers[first : first + length] for first in range(0, len(numbers), length)]


class Series:
    def __init__(self, prefix: str, count: int, key_size: int, value_size: int) -> None:
        self.prefix, self.count, self.value_size = prefix, count, value_size
        self._padding = "k" * (key_size - len(prefix) - 8)
        self.key_size = len(self.key(0))
        self.expected: dict[int, tuple[bytes, int] | None] = {}
        """The tag and the size of each sampled key's last acknowledged value. `None` stands for a deletion."""
        # The odd step avoids sampling only keys that a deletion of every second key hits.
        self._sample = set(range(0, count, count // SAMPLE_KEYS | 1))
        self._in_flight: set[int] = set()
        self._lock = threading.Lock()

    def key(self, number: int) -> str:
        return f"{self.prefix}{number:08}{self._padding}"

    def path(self, number: int) -> str:
        return f"/keys/{quote(self.key(number), safe='')}"

    def put(self, client: Client, numbers: range, size: int) -> Reply:
        tag = uuid.uuid4().hex[:10].encode()
        value = make_value(tag, size)
        with self._writing(numbers) as sampled:
            if len(numbers) == 1:
                reply = client.request("PUT", self.path(numbers[0]), value, also=[MEMORY_FULL])
            else:
                writes = [b'{"op":"put","key":"%b","text":"%b"}' % (self.key(n).encode(), value) for n in numbers]
                body = b'{"writes":[%b]}' % b",".join(writes)
                reply = client.request("POST", "/transactions", body, also=[MEMORY_FULL])
            self._record(sampled, reply, (tag, size))
        return reply

    def delete(self, client: Client, numbers: range) -> Reply:
        writes = ",".join(f'{{"op":"delete","key":"{self.key(number)}"}}' for number in numbers)
        with self._writing(numbers) as sampled:
            reply = client.request("POST", "/transactions", f'{{"writes":[{writes}]}}'.encode())
            self._record(sampled, reply, None)
        return reply

    def forget(self, numbers: range) -> None:
        """Removes keys from the sample, before a write that this class does not follow."""
        with self._lock:
            self._drop({number for number in self._sample if number in numbers})

    @contextmanager
    def _writing(self, numbers: range) -> Iterator[set[int]]:
        with self._lock:
            # The order of concurrent writes is unknown.
            self._drop({number for number in self._in_flight if number in numbers})
            sampled = {number for number in self._sample if number in numbers}
            self._in_flight |= sampled
        yield sampled
        with self._lock:
            self._in_flight -= sampled

    def _record(self, sampled: set[int], reply: Reply, value: tuple[bytes, int] | None) -> None:
        with self._lock:
            if reply.ok:
                self.expected |= dict.fromkeys(sampled & self._sample, value)
            elif reply.kind in ("closed", "outcome_unknown"):
                self._drop(sampled)

    def _drop(self, numbers: set[int]) -> None:
        self._sample -= numbers
        for number in numbers:
            self.expected.pop(number, None)
