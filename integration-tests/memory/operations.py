"""Phases of an operator: a backup, a catch-up and a split."""

import json
import time
from functools import partial

from client import MEMORY_FULL, Client
from dataset import Dataset
from monitor import await_ready
from plan import SHARDS_MAX
from trial import Failure, Phase
from writes import overwrite


def back_up(phase: Phase, data: Dataset) -> None:
    """Downloads a backup under overwrites, perhaps after a stall."""
    stall = phase.random.choice((0, phase.seconds / 2))

    def download() -> None:
        with Client(phase) as client:
            client.send("GET", "/backup")
            phase.trial.sleep(stall)
            client.drain(2 * phase.seconds, also=[MEMORY_FULL, "cluster_conflict"], may_break=True)

    phase.trial.run_together(partial(overwrite, phase, data), download)


def catch_up(phase: Phase, data: Dataset) -> None:
    """Pauses or kills a node under overwrites, which go on while the node catches up."""
    node, kill = phase.random.choice(phase.trial.nodes), phase.random.random() < 0.5
    phase.deadline += phase.seconds

    def interrupt() -> None:
        with node.stopped(kill):
            phase.trial.sleep(phase.seconds)
        await_ready(phase.trial, node)

    phase.trial.run_together(interrupt, partial(overwrite, phase, data))


def split(phase: Phase, data: Dataset) -> None:
    """Asks for more shards, and overwrites keys during the split. After a refusal, it deletes keys and asks again."""
    shards = phase.trial.plan.shards
    factors = [factor for factor in (2, 4, 16) if shards * factor <= SHARDS_MAX] or [2]
    target = shards * phase.random.choice(factors)
    with Phase(phase.trial, "reshard", 10 * phase.seconds) as asking, Client(asking) as client:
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
    phase.deadline = time.monotonic() + phase.seconds
    overwrite(phase, data)
