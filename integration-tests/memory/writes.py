"""Phases that write and delete."""

import json

from client import MEMORY_FULL, Client, Reply
from dataset import VALUE_SIZES, Dataset
from series import OPERATIONS_MAX, Series, split_batches
from trial import Phase

LOOSE_PREFIX = "loose-"
"""The prefix of keys that belong to no series."""


def fill(phase: Phase, data: Dataset) -> None:
    """Goes on writing at the full database, in sizes that the other data need not have."""
    for _ in phase.steps(50):
        data.fill(phase, 1.2, phase.random.choice(VALUE_SIZES))


def _pause_if_refused(phase: Phase, reply: Reply) -> None:
    phase.trial.sleep(0 if reply.ok else 0.02)


def _rewrite(phase: Phase, series: Series, size: int, batch_bytes: int, writers: int, with_id: bool = False) -> None:
    """Writes the keys of the series again and again. The writers have different keys, if there are enough."""
    batches = split_batches(range(series.count), series.key_size + size, batch_bytes)
    shares = [batches[writer::writers] or batches for writer in range(writers)]

    def write() -> None:
        own = shares.pop()
        with Client(phase) as client:
            for step in phase.steps(50_000):
                _pause_if_refused(phase, series.put(client, own[step % len(own)], size, with_id))

    phase.trial.run_together(*[write] * writers)


def overwrite(phase: Phase, data: Dataset) -> None:
    series = data.choose(phase)
    _rewrite(phase, series, series.value_size, phase.random.choice((100_000, 1 << 20)), writers=4)


def resize(phase: Phase, data: Dataset) -> None:
    """Overwrites keys with values of other sizes."""
    with Client(phase) as client:
        for _ in phase.steps(200):
            series = data.choose(phase)
            size = min(int(series.value_size * phase.random.choice((0.1, 0.6, 1.3, 3))), 4 << 20)
            numbers = range(phase.random.randrange(min(2, series.count)), series.count, 2)
            batches = split_batches(numbers, series.key_size + size)
            for step in phase.steps(min(len(batches), 40)):
                _pause_if_refused(phase, series.put(client, batches[step], size))


def thin(phase: Phase, data: Dataset) -> None:
    """Deletes every n-th key, and fills the room with values of another size."""
    for _ in phase.steps(20):
        data.thin(phase, data.choose(phase), phase.random.choice((2, 3, 10)), 1)
        data.fill(phase, 0.97, phase.random.choice(VALUE_SIZES))


def delete_prefixes(phase: Phase, data: Dataset) -> None:
    for _ in phase.steps(5):
        data.delete_series(phase, data.choose(phase))
        data.fill(phase, 0.97)


def write_with_ids(phase: Phase, data: Dataset) -> None:
    """The ids are never acknowledged, so the server keeps their outcomes."""
    _rewrite(phase, data.add_series(1000, 16, 10), 10, batch_bytes=1, writers=6, with_id=True)


def append(phase: Phase, _: Dataset) -> None:
    part = b"a" * phase.random.choice((1000, 30_000, 500_000))
    writers = list(range(phase.random.choice((4, 32))))

    def write() -> None:
        writer, parts_max = writers.pop(), (4 << 20) // len(part)
        with Client(phase) as client:
            for step in phase.steps(5000):
                path = f"/keys/{LOOSE_PREFIX}append-{writer}-{step // parts_max}/append"
                _pause_if_refused(phase, client.request("POST", path, part, also=[MEMORY_FULL]))

    phase.trial.run_together(*[write] * len(writers))


def large_transactions(phase: Phase, data: Dataset) -> None:
    total = phase.random.choice((2 << 20, 8 << 20, 16 << 20))
    size = phase.random.choice((16_000, 250_000, 2_000_000))
    writers = phase.random.choice((1, 2, 6))
    _rewrite(phase, data.add_series(writers * (total // (size + 16)), 16, size), size, total, writers)


def small_operations(phase: Phase, data: Dataset) -> None:
    """Runs transactions of 1,024 small writes."""
    writers = phase.random.choice((4, 32))
    _rewrite(phase, data.add_series(writers * OPERATIONS_MAX, 16, 10), 10, 1 << 20, writers)


def read_and_write(phase: Phase, data: Dataset) -> None:
    """Runs transactions that read ranges beside a write. Their responses cannot be refused after the commit."""

    def write() -> None:
        with Client(phase) as client:
            for step in phase.steps(200):
                series = data.choose(phase)
                prefix = series.key(phase.random.randrange(series.count))[: len(series.prefix) + step % 8]
                reads = [{"prefix": prefix, "limit": 1000}] * 3 if step % 4 == 0 else [{"prefix": prefix}]
                body = json.dumps({"reads": reads, "writes": [{"op": "delete", "key": f"{LOOSE_PREFIX}job"}]})
                client.request("POST", "/transactions", body.encode(), also=["transaction_too_large"])

    phase.trial.run_together(*[write] * phase.random.choice((1, 8)))
