"""Runs the loads that the model's generator draws, and judges their responses."""

import json
import subprocess

from dataset import LOADED_PREFIX, Dataset
from trial import Failure, Phase

REFUSALS = {"503 overloaded", "503 lock_timeout", "503 shard_unavailable", "503 not_ready"}
REFUSALS |= {"504 outcome_unknown", "507 memory_full"}


def load(phase: Phase, data: Dataset) -> None:
    """The clients call all nodes, or only one of them. A server that is short of memory may close their connections."""
    trial, series = phase.trial, data.choose(phase, LOADED_PREFIX)
    nodes = phase.random.choice((trial.nodes, trial.nodes, [phase.random.choice(trial.nodes)]))
    stored = {"prefix": series.prefix, "keys": series.count, "key_bytes": series.key_size, "width": 1}
    stored["value_bytes"] = series.value_size
    flags = [f"--seed={phase.random.getrandbits(64)}", f"--seconds={phase.remaining()}"]
    command = [trial.plan.generator, *flags, f"--stored={json.dumps(stored)}"]
    trial.crowded_until = max(trial.crowded_until, phase.deadline + 2)
    with subprocess.Popen([*command, *(f"{node.address}:8080" for node in nodes)], stdout=subprocess.PIPE) as process:
        assert process.stdout
        try:
            trial.loads[phase.name] = f"at {len(nodes)} of the nodes, {process.stdout.readline().decode().strip()}"
            while process.poll() is None:
                trial.sleep(0.1)
        finally:
            process.kill()
        responses = json.load(process.stdout)
    for kind, count in responses.items():
        if kind not in ("ok", "closed", *REFUSALS):
            raise Failure(f"{count} calls of {phase.name} ended with: {kind}")
        trial.count(phase.name, kind.split()[-1], count)
