"""The stored data of one seed: fills it up to a level, and deletes from it."""

import itertools
import json
from collections import deque
from random import Random

from client import MEMORY_FULL, Client
from monitor import measure_fullness
from plan import Plan
from series import Series, split_batches
from trial import Phase

VALUE_SIZES = (10, 100, 2000, 8000, 16_000, 100_000, 1 << 20, 4 << 20)
KEY_SIZES = (16, 16, 100, 1024)
KEY_OVERHEAD = 64
"""An estimate of the bytes that the server counts for a key beside its name and its value."""
WRITERS = 3
LOADED_PREFIX = "w/"
"""Loads change the keys with this prefix. The other series keep their values, and are read back at the end."""


class Dataset:
    def __init__(self, plan: Plan) -> None:
        random = Random(f"{plan.seed} sizes")
        # Few sizes leave the heap with holes that other sizes do not fit into.
        self.value_sizes = random.sample(VALUE_SIZES, random.randint(1, 3))
        self._series_share = random.choice((0.2, 1, 1))
        self.series: list[Series] = []
        self._numbers = itertools.count()
        self._keys_max = 400_000 * plan.scale

    def add_series(self, count: int, key_size: int, value_size: int, is_kept: bool = False) -> Series:
        number = next(self._numbers)
        is_loaded = number % 5 != 4 and not is_kept
        series = Series(f"{LOADED_PREFIX}a/{number}-" if is_loaded else f"s{number}-", count, key_size, value_size)
        if is_loaded:
            series.forget(range(count))
        self.series.append(series)
        return series

    def choose(self, phase: Phase, prefix: str = "") -> Series:
        """Draws a series with the prefix, weighted by its bytes."""
        known = [each for each in self.series if each.prefix.startswith(prefix)] or [self.add_series(1000, 16, 1000)]
        return phase.random.choices(known, [each.count * (each.key_size + each.value_size) for each in known])[0]

    def fill(self, phase: Phase, level: float, value_size: int | None = None) -> None:
        """Writes new keys until `level` of the memory limit is stored, the server refuses them, or the phase ends."""
        for _ in phase.steps(1000):
            share, limit = measure_fullness(phase.trial)
            if share > level - 0.01:
                return
            size = value_size or phase.random.choice(self.value_sizes)
            # Tiny values alone would take minutes to fill a large container.
            if not value_size and sum(series.count for series in self.series) > self._keys_max:
                size = max(size, 2000)
            key_size = 16 if value_size else phase.random.choice(KEY_SIZES)
            count = int(min(level - share, self._series_share) * limit / (key_size + size + KEY_OVERHEAD))
            series = self.add_series(max(1, min(count, 100_000)), key_size, size, is_kept=bool(value_size))
            if not self._write(phase, series):
                return

    def _write(self, phase: Phase, series: Series) -> bool:
        """Writes all keys of the series. Returns false if the server keeps refusing them."""
        batches = deque(split_batches(range(series.count), series.key_size + series.value_size))

        def write() -> None:
            refusals = 0
            with Client(phase) as client:
                while refusals < 20 and phase.remaining() > 0:
                    try:
                        batch = batches.popleft()
                    except IndexError:
                        return
                    if (reply := series.put(client, batch, series.value_size)).ok:
                        refusals = 0
                    else:
                        refusals += 5 if reply.kind == MEMORY_FULL else 1
                        batches.appendleft(batch)
                        phase.trial.sleep(0.05)

        phase.trial.run_together(*[write] * WRITERS)
        return not batches

    def thin(self, phase: Phase, series: Series, step: int, deleted: int) -> None:
        """Deletes `deleted` of every `step` keys."""
        with Client(phase) as client:
            for first in phase.random.sample(range(step), deleted):
                for batch in split_batches(range(first, series.count, step), series.key_size):
                    for _ in phase.steps(100):
                        if series.delete(client, batch).ok:
                            break
                        phase.trial.sleep(0.1)

    def delete_prefix(self, phase: Phase, prefix: str) -> None:
        with Client(phase) as client:
            for _ in phase.steps(10_000):
                reply = client.request("DELETE", f"/keys?prefix={prefix}")
                if not reply.ok:
                    phase.trial.sleep(0.1)
                elif not json.loads(reply.body)["deleted"]:
                    return

    def shrink(self, phase: Phase, level: float) -> None:
        """Deletes keys until at most `level` of the memory limit is stored."""
        for _ in phase.steps(50):
            if measure_fullness(phase.trial)[0] <= level:
                return
            step = phase.random.choice((2, 3, 5))
            self.thin(phase, self.choose(phase), step, step - 1)
