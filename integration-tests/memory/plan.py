"""The shape and the phases that a seed draws."""

import math
from collections.abc import Collection
from dataclasses import dataclass
from random import Random

# The lengths have no common divisor, so consecutive seeds cover all combinations evenly.
MEBIBYTES = (128, 128, 512, 128, 128, 512, 128, 2048)
NODES = (1, 3, 3)
DISKS = (False, True, False, True, False)
SHARDS = (1, 16, 1, 64, 2, 8, 1)

SHARDS_MAX = 64
CLUSTER_PHASES = ("catch-up", "split")
ROUNDS = 3


@dataclass(frozen=True)
class Plan:
    seed: int
    mebibytes: int
    nodes: int
    shards: int
    disk: bool
    rounds: list[list[str]]
    """The phases of one round run at the same time."""
    generator: str
    """The program that draws and sends the loads."""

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


def draw(seed: int, phases: Collection[str], given: Overrides, generator: str) -> Plan:
    """Each round has one or two loads, and one other phase."""
    needs_cluster = any(name in CLUSTER_PHASES for name in given.phases or [])
    nodes = given.nodes or (3 if needs_cluster else NODES[seed % len(NODES)])
    # A single server has 16 shards by default.
    shards = given.shards or (SHARDS[seed % len(SHARDS)] if nodes > 1 else 16)
    random = Random(seed)
    disk = DISKS[seed % len(DISKS)] if given.disk is None else given.disk
    impossible = {"load", *(CLUSTER_PHASES if nodes == 1 else ()), *(() if disk else ("snapshot",))}
    if 2 * shards > SHARDS_MAX:
        impossible.add("split")
    # A snapshot and a catch-up hold the old values of a whole shard, so they come more often.
    others = [name for name in (*phases, "snapshot", "snapshot", "catch-up") if name not in impossible]
    rounds = [[*["load"] * random.choice((1, 2)), other] for other in random.sample(others, ROUNDS)]
    return Plan(
        seed=seed,
        mebibytes=given.mebibytes or MEBIBYTES[seed % len(MEBIBYTES)],
        nodes=nodes,
        shards=shards,
        disk=disk,
        rounds=[given.phases] * ROUNDS if given.phases else rounds,
        generator=generator,
    )
