"""Phases of an operator: a backup, a snapshot, a catch-up and a split. Loads run beside them."""

import json

from client import MEMORY_FULL, Client
from crowds import LOOSE_PREFIX
from dataset import Dataset
from monitor import await_ready
from plan import SHARDS_MAX
from trial import Failure, Phase


def back_up(phase: Phase, _: Dataset) -> None:
    """Downloads a backup, perhaps after a stall."""
    with Client(phase) as client:
        client.send("GET", "/backup")
        phase.trial.sleep(phase.random.choice((0, phase.seconds / 2)))
        client.drain(phase.seconds, also=[MEMORY_FULL, "cluster_conflict"], may_break=True)


def cause_snapshots(phase: Phase, _: Dataset) -> None:
    """Overwrites one key. The log on the disk grows, so the server writes snapshots of its shards."""
    with Client(phase) as client:
        for _step in phase.steps(10_000):
            if not client.request("PUT", f"/keys/{LOOSE_PREFIX}log", b"l" * 200_000, also=[MEMORY_FULL]).ok:
                phase.trial.sleep(0.02)


def catch_up(phase: Phase, _: Dataset) -> None:
    """Pauses or kills a node for a third of the phase."""
    node = phase.random.choice(phase.trial.nodes)
    with node.stopped(kill=phase.random.random() < 0.5):
        phase.trial.sleep(phase.seconds / 3)
    await_ready(phase.trial, node)


def split(phase: Phase, data: Dataset) -> None:
    """Asks for more shards. After a refusal, it deletes keys and asks again."""
    shards = phase.trial.plan.shards
    factors = [factor for factor in (2, 4, 16) if shards * factor <= SHARDS_MAX] or [2]
    target = shards * phase.random.choice(factors)
    with Phase(phase.trial, "reshard", 5 * phase.seconds) as asking, Client(asking) as client:
        for _ in asking.steps(6):
            reply = client.request("POST", f"/cluster/reshard?count={target}", also=["cluster_conflict"])
            if reply.ok:
                break
            if reply.kind == "cluster_conflict":
                if "memory" not in (detail := json.loads(reply.body)["detail"]):
                    raise Failure(f"reshard {target} was refused for another cause than memory: {detail}")
                data.shrink(asking, 0.5)
                target = 2 * shards
            phase.trial.sleep(1)
