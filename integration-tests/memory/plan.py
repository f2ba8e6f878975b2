"""The shape and the phases that a seed draws."""

import math
from collections.abc import Collection
from dataclasses import dataclass
from random import Random

# The lengths have no common divisor, so consecutive seeds cover all combinations evenly.
MEBIBYTES = (128, 128, 512, 128, 128, 512, 128, 2048)
NODES = (1, 3, 3)
DISKS = (False, True, False, True, False)
SHARDS = (1, 16, 4, 64, 2, 32, 8)

SHARDS_MAX = 64
CLUSTER_PHASES = ("catch-up", "split")
ROUNDS = 3
PHASES_AT_ONCE = 3


@dataclass(frozen=True)
class Plan:
    seed: int
    mebibytes: int
    nodes: int
    shards: int
    disk: bool
    rounds: list[list[str]]
    """The phases of one round run at the same time."""

    @property
    def scale(self) -> float:
        """The factor for times and counts: 1 at 128 MiB, and 4 at 2 GiB."""
        return math.sqrt(self.mebibytes / 128)

    def __str__(self) -> str:
        shape = f"{self.nodes} x {self.mebibytes} MiB, {self.shards} shards, {'disk' if self.disk else 'no disk'}"
        return f"seed {self.seed}: {shape}; {' '.join(','.join(names) for names in self.rounds)}"


@dataclass(frozen=True)
class Overrides:
    """Settings that replace those of a seed. `None` keeps the seed's setting."""

    mebibytes: int | None
    nodes: int | None
    shards: int | None
    disk: bool | None
    phases: list[str] | None


def draw(seed: int, phases: Collection[str], given: Overrides) -> Plan:
    needs_cluster = any(name in CLUSTER_PHASES for name in given.phases or [])
    nodes = given.nodes or (3 if needs_cluster else NODES[seed % len(NODES)])
    # A single server has 16 shards by default.
    shards = given.shards or (SHARDS[seed % len(SHARDS)] if nodes > 1 else 16)
    names = [name for name in phases if name not in CLUSTER_PHASES]
    random = Random(seed)
    special = [name for name in CLUSTER_PHASES if nodes > 1 and random.random() < 0.6]
    if "split" in special and 2 * shards > SHARDS_MAX:
        special.remove("split")
    names = special + random.sample(names, ROUNDS * PHASES_AT_ONCE - len(special))
    random.shuffle(names)
    return Plan(
        seed=seed,
        mebibytes=given.mebibytes or MEBIBYTES[seed % len(MEBIBYTES)],
        nodes=nodes,
        shards=shards,
        disk=DISKS[seed % len(DISKS)] if given.disk is None else given.disk,
        rounds=[given.phases] if given.phases else [names[first::ROUNDS] for first in range(ROUNDS)],
    )
