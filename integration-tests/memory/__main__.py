"""Runs the image under load in containers with a memory limit. No server may be killed, hang, or refuse wrongly."""

import argparse
import resource
import shlex
import signal
import sys
import time
from collections import Counter
from functools import partial

import scenario
from containers import create_nodes, docker
from plan import CLUSTER_PHASES, Overrides, Plan, draw
from trial import Trial


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -B integration-tests/memory", description=__doc__)
    parser.add_argument("--image", default="trandb:test", metavar="TAG")
    parser.add_argument("--generator", default="target/debug/trandb-load", metavar="PATH")
    parser.add_argument("--seeds", type=int, default=1, metavar="N", help="the number of consecutive seeds")
    parser.add_argument("--first-seed", type=int, default=0, metavar="S")
    parser.add_argument("--verbose", action="store_true", help="count the responses of each phase")
    group = parser.add_argument_group("settings that replace those of a seed")
    group.add_argument("--mebibytes", type=int, help="the memory of each container")
    group.add_argument("--nodes", type=int, choices=(1, 3))
    group.add_argument("--shards", type=int)
    group.add_argument("--disk", action=argparse.BooleanOptionalAction, help="use a data directory")
    known = ", ".join(scenario.PHASES)
    group.add_argument(
        "--phases", type=lambda text: text.split(","), metavar="A,B", help=f"of each round; from {known}"
    )
    arguments = parser.parse_args()
    for name in arguments.phases or []:
        if name not in scenario.PHASES:
            parser.error(f"unknown phase {name}: choose from {known}")
        if name in CLUSTER_PHASES and arguments.nodes == 1:
            parser.error(f"the phase {name} needs three nodes")
    return arguments


def summarize(trial: Trial) -> str:
    container = trial.plan.mebibytes << 20
    refusals: Counter[str] = Counter()
    for (_, kind), count in list(trial.responses.items()):
        if kind not in ("ok", "key_not_found"):
            refusals[kind] += count
    return (
        f"memory {trial.highest_memory / container:.0%}, data {trial.highest_stored / container:.0%}, "
        f"refill {'not reached' if trial.refilled is None else f'{trial.refilled:.2f}'}; "
        f"refusals: {', '.join(f'{count} {kind}' for kind, count in refusals.most_common()) or 'none'}"
    )


def explain_failure(trial: Trial) -> None:
    print(f"  running: {', '.join(trial.running_at_end)}")
    for name in trial.running_at_end:
        if name in trial.loads:
            print(f"  {name}: {trial.loads[name]}")
    for node in trial.nodes:
        metrics = (
            f"{name.removeprefix('trandb_')} " + (f"{value / 2**20:.1f}" if name.endswith("_bytes") else f"{value:.0f}")
            for name, value in node.metrics.items()
            if value
        )
        print(f"  last metrics of {node.name} (127.0.0.1:{node.port}), bytes as MiB: {', '.join(metrics)}")
        for line in docker("logs", "--tail=3", node.container).splitlines():
            print(f"    {line[:300]}")


def run_seed(image: str, plan: Plan, verbose: bool) -> bool:
    began = time.monotonic()
    with create_nodes(image, plan) as nodes:
        trial = Trial(plan, nodes)
        try:
            for node in nodes:
                node.start()
            trial.spawn(partial(scenario.run, trial))
            trial.ended.wait()
        finally:
            trial.end("interrupted")
        # A client may notice a death first, as a closed connection.
        time.sleep(0.5 if trial.failure else 0)
        failure = ", ".join(filter(None, (node.describe_death() for node in nodes))) or trial.failure
        print(f"{'FAILED' if failure else 'passed'} {plan}; {summarize(trial)}; {time.monotonic() - began:.0f} s")
        if verbose:
            for phase, seconds in list(trial.durations.items()):
                counts = (f"{count} {kind}" for (name, kind), count in list(trial.responses.items()) if name == phase)
                print(f"  {phase}, {seconds:.1f} s: {', '.join(counts)}")
                if phase in trial.loads:
                    print(f"    {trial.loads[phase]}")
        if failure:
            print(f"  cause: {failure}")
            explain_failure(trial)
    return not failure


def main() -> int:
    arguments = parse_arguments()
    overrides = Overrides(arguments.mebibytes, arguments.nodes, arguments.shards, arguments.disk, arguments.phases)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    failures = 0
    for seed in range(arguments.first_seed, arguments.first_seed + arguments.seeds):
        plan = draw(seed, scenario.PHASES, overrides, arguments.generator)
        if not run_seed(arguments.image, plan, arguments.verbose):
            failures += 1
            flags = f"--image {shlex.quote(arguments.image)} --first-seed {seed} --mebibytes {plan.mebibytes}"
            flags += f" --nodes {plan.nodes} --shards {plan.shards} {'--disk' if plan.disk else '--no-disk'}"
            flags += f" --phases {','.join(overrides.phases)}" if overrides.phases else ""
            print(f"  repeat: python3 -B integration-tests/memory {flags}")
        sys.stdout.flush()
    print(f"{arguments.seeds - failures} of {arguments.seeds} seeds passed")
    return 1 if failures else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
