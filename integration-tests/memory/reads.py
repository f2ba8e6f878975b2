"""Phases that read: ranges, many keys, snapshots and watches."""

import json
from functools import partial

from client import MEMORY_FULL, Client
from crowds import crowd
from dataset import Dataset
from series import split_batches
from trial import Phase
from writes import overwrite

EXPIRED = ["cursor_expired"]


def read_ranges(phase: Phase, data: Dataset) -> None:
    def read() -> None:
        with Client(phase) as client:
            for step in phase.steps(500):
                prefix = data.choose(phase).prefix
                paths = (f"/values?prefix={prefix}&limit=10000", "/values?limit=10000", "/keys?limit=1000")
                client.request("GET", paths[step % len(paths)])

    phase.trial.run_together(*[read] * phase.random.choice((4, 32)))


def read_many_keys(phase: Phase, data: Dataset) -> None:
    def read() -> None:
        with Client(phase) as client:
            for step in phase.steps(500):
                series = data.choose(phase)
                batches = split_batches(range(series.count), series.key_size + series.value_size + 64, 15 << 20)
                keys = [series.key(number) for number in phase.random.choice(batches)]
                # Another phase may have enlarged the values.
                also = ["transaction_too_large"]
                if step % 2:
                    query = "&".join(f"key={key}" for key in keys[: 50_000 // (series.key_size + 5)])
                    client.request("GET", f"/values?{query}", also=also)
                else:
                    body = json.dumps({"reads": [{"key": key} for key in keys]}).encode()
                    # The body itself may be too large near the ceiling.
                    client.request("POST", "/transactions", body, [*also, MEMORY_FULL] if len(body) > 1 << 16 else also)

    phase.trial.run_together(*[read] * phase.random.choice((4, 16)))


def hold_snapshots(phase: Phase, data: Dataset) -> None:
    """Opens snapshots and reads from them, under overwrites."""
    count, opened = phase.random.choice((50, 1200)), []

    def hold() -> None:
        with Client(phase) as client:
            for step in phase.steps(count // 4):
                if (reply := client.request("POST", "/snapshots", b'{"ttl":60}', also=[MEMORY_FULL])).ok:
                    opened.append(json.loads(reply.body)["snapshot"])
                if opened and step % 10 == 0:
                    client.request("GET", f"/values?limit=10&snapshot={phase.random.choice(opened)}", also=EXPIRED)
                phase.trial.sleep(phase.seconds / count)
            phase.trial.sleep(phase.remaining())
            # The others are left to expire.
            for snapshot in opened[:10]:
                client.request("DELETE", f"/snapshots/{snapshot}")

    phase.trial.run_together(partial(overwrite, phase, data), *[hold] * 4)


def watch(phase: Phase, data: Dataset) -> None:
    """Watches all keys under overwrites. Most watchers never read."""
    with crowd(phase, phase.random.choice((20, 300))) as watchers:
        for watcher in watchers:
            watcher.send("GET", "/watch?prefix=s" + phase.random.choice(("", "", "&initial=true")))
        readers = [partial(watcher.drain, phase.remaining(), EXPIRED) for watcher in watchers[:4]]
        phase.trial.run_together(partial(overwrite, phase, data), *readers)
