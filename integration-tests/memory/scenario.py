"""The course of one seed: rounds of phases, and the checks after them."""

import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

import crowds
import loads
import operations
from client import Client, Reply
from dataset import LOADED_PREFIX, Dataset
from monitor import await_ready, measure_fullness, probe, watch_liveness, watch_memory
from series import make_value
from trial import Failure, Phase, Trial

PHASES: dict[str, Callable[[Phase, Dataset], None]] = {
    "load": loads.load,
    "idle": crowds.idle,
    "pool": crowds.use_pool,
    "pipelines": crowds.pipeline,
    "uploads": crowds.upload_slowly,
    "backup": operations.back_up,
    "snapshot": operations.cause_snapshots,
    "catch-up": operations.catch_up,
    "split": operations.split,
}
PHASE_SECONDS = 5
PREPARATION_SECONDS = 120
LEVELS = (0.6, 0.85, 0.9, 0.95, 0.95, 1.2)
"""The stored share of the memory limit when a round begins. A share above 1 means: until the server refuses."""
REFILL_MIN = 0.8
REPLICA_BYTES = 128 << 10
"""The memory of an empty replica. With many shards in a small container, it leaves less for the refill."""
REFILL_SIZES = (70, 700, 7000, 20_000, 300_000)
REFILL_PATIENCE_SECONDS = 30
"""The server may take this long to make freed memory usable."""


def run(trial: Trial) -> None:
    plan, data = trial.plan, Dataset(trial.plan)

    def begin(name: str, seconds: float = PREPARATION_SECONDS) -> Phase:
        return Phase(trial, name, seconds * plan.scale)

    def run_phase(name: str, label: str) -> None:
        with begin(f"{name}-{label}", PHASE_SECONDS) as phase:
            PHASES[name](phase, data)

    with begin("start"):
        for node in trial.nodes:
            trial.spawn(partial(watch_memory, trial, node))
            trial.spawn(partial(watch_liveness, trial, node))
        for node in trial.nodes:
            await_ready(trial, node)
    for number, names in enumerate(plan.rounds, 1):
        with begin(f"level-{number}") as phase:
            level = phase.random.choice(LEVELS)
            data.shrink(phase, level + 0.02)
            data.fill(phase, level)
        trial.run_together(*(partial(run_phase, name, f"{number}.{at}") for at, name in enumerate(names, 1)))
    with begin("full") as phase:
        data.fill(phase, 1.2)
        check_service(phase, data)
    with begin("refill") as phase:
        check_refill(phase, data)
    with begin("read-back") as phase:
        for node in trial.nodes:
            await_ready(trial, node)
        check_sample(phase, data)
    if plan.disk:
        with begin("restart") as phase:
            restart(phase, data)
    trial.end()


def insist(phase: Phase, client: Client, method: str, path: str) -> Reply:
    """Repeats a request for a few seconds, because the server may still be ending the requests of the load."""
    for _ in range(50):
        if (reply := client.request(method, path, also=["key_not_found"])).kind in ("ok", "key_not_found"):
            return reply
        phase.trial.sleep(0.1)
    raise Failure(f"{method} {path[:60]} is still refused after the load: {reply.body[:500]!r}")


def check_service(phase: Phase, data: Dataset) -> None:
    """Reads, deletes and the operator's routes work on new connections to the full database."""
    for node in phase.trial.nodes:
        await_ready(phase.trial, node)
        series = data.choose(phase)
        series.forget(range(1))
        for method, path in ("GET", "/keys?limit=1"), ("GET", "/keys/absent"), ("DELETE", series.path(0)):
            with Client(phase, node) as client:
                insist(phase, client, method, path)
        for path in "/metrics", "/cluster":
            if probe(node, path) is None:
                raise Failure(f"GET {path} fails at {node.name} after the load")


def check_refill(phase: Phase, data: Dataset) -> None:
    """Deletes most keys in a pattern, and fills the database with values of another size."""
    trial = phase.trial
    step, deleted = phase.random.choice(((2, 1), (3, 2), (8, 7)))
    # The smallest values would take too long in a large container.
    size = phase.random.choice([size for size in REFILL_SIZES if size >= trial.plan.mebibytes / 4])
    data.delete_prefix(phase, crowds.LOOSE_PREFIX)
    data.delete_prefix(phase, f"{LOADED_PREFIX}m/")
    for series in data.series:
        data.thin(phase, series, step, deleted)
    data.shrink(phase, 0.6)
    best, last_progress = 0.0, time.monotonic()
    while True:
        data.fill(phase, 1.2, size)
        share, limit = measure_fullness(trial)
        trial.refilled = share
        if share >= REFILL_MIN - (trial.plan.nodes > 1) * trial.plan.shards * REPLICA_BYTES / limit:
            return
        if share > best + 0.005:
            best, last_progress = share, time.monotonic()
        if phase.remaining() <= 0:
            raise Failure(f"values of {size} bytes have refilled only {share:.2f} in {phase.seconds:.0f} s")
        if time.monotonic() - last_progress > REFILL_PATIENCE_SECONDS:
            raise Failure(f"values of {size} bytes refill only {share:.2f} of the memory limit")
        trial.sleep(0.5)


def restart(phase: Phase, data: Dataset) -> None:
    """Kills all nodes at the end of a load on the full database. Each directory opens in its own container."""
    with Phase(phase.trial, "last-load", PHASE_SECONDS) as last:
        loads.load(last, data)
    with ExitStack() as stops:
        for node in phase.trial.nodes:
            stops.enter_context(node.stopped(kill=True))
    for node in phase.trial.nodes:
        await_ready(phase.trial, node)
    check_sample(phase, data)


def check_sample(phase: Phase, data: Dataset) -> None:
    """Acknowledged values read back, and acknowledged deletions hold."""
    sample = [(series.path(number), value) for series in data.series for number, value in series.expected.items()]
    if not any(value for _, value in sample):
        raise Failure("no acknowledged value is left to read back")
    with Client(phase) as client:
        for path, value in phase.random.sample(sample, min(len(sample), 200)):
            reply = insist(phase, client, "GET", path)
            if (reply.body if reply.ok else None) != (make_value(*value) if value else None):
                raise Failure(f"{path[:30]} should be {value}, but has {len(reply.body)} bytes: {reply.body[:40]!r}")
