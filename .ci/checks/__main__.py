"""Runs the suites of `.ci/suites.toml` on a copy of the checkout: `just check`, `just release-check`, `just suite`."""

import argparse
import signal
import subprocess
import sys
from pathlib import Path

from cache import Cache, read_files
from records import Records
from run import Run, add_cargo_programs_to_path, run_rustc
from suites import BUILD, CheckError, Suite, Suites, load_suites

CHECKOUT = Path(__file__).resolve().parents[2]

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="just")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("check", description="Runs all suites of the gate.")
    release = commands.add_parser("release-check", description="Runs the suites that have no result for these inputs.")
    release.add_argument("--status", action="store_true", help="only print the status; fail unless all have passed")
    commands.add_parser("publish-check", description="Runs all suites that a publisher needs.")
    suite = commands.add_parser("suite", description="Runs the named suites. Without a name it lists all suites.")
    suite.add_argument("names", nargs="*", metavar="NAME")
    return parser.parse_args()


def print_status(suites: list[Suite], records: Records) -> bool:
    """Returns whether all suites have passed."""
    for suite in suites:
        status = records.status(suite)
        advice = f"; after you have read its log: just suite {suite.name}" if status == "failed" else ""
        print(f"{status:10} {suite.name}{advice}")
    return all(records.status(suite) == "passed" for suite in suites)


def with_build(suites: Suites, chosen: list[Suite]) -> list[Suite]:
    """Adds the build if a chosen suite needs it, and restores the order of the list."""
    needs_build = any(suites.follows_build(suite) for suite in chosen)
    return [suite for suite in suites.all if suite in chosen or (needs_build and suite.name == BUILD)]


def run_suites(arguments: argparse.Namespace, cache: Cache, lock: int) -> bool:
    """Returns whether the check has passed."""
    suites, files = load_suites(CHECKOUT), read_files(CHECKOUT)
    records = Records(cache.records, files, run_rustc("--version"))
    tier = {"check": "gate", "release-check": "release", "publish-check": "publish"}.get(arguments.command)
    chosen = suites.of_tier(tier) if tier else [suites.named(name) for name in arguments.names]
    # A failure stands like a pass: repeating the suite could hide a rare bug.
    due = [suite for suite in chosen if not (tier == "release" and records.status(suite) in ("passed", "failed"))]
    cache.trim()
    cache.copy(CHECKOUT, files)
    run = Run(suites, cache, lock, records)
    run.execute(with_build(suites, due), files)
    if tier == "gate":
        run.judge_gate()
    if due:
        run.report()
    return print_status(chosen, records) if tier == "release" else run.has_passed


def main(arguments: argparse.Namespace) -> bool:
    add_cargo_programs_to_path()
    cache = Cache()
    if arguments.command == "suite" and not arguments.names:
        for suite in load_suites(CHECKOUT).all:
            print(f"{suite.name:20} {suite.tier:8} {suite.about}")
        return True
    if arguments.command == "release-check" and arguments.status:
        records = Records(cache.records, read_files(CHECKOUT), run_rustc("--version"))
        return print_status(load_suites(CHECKOUT).of_tier("release"), records)
    with cache.lock() as lock:
        return run_suites(arguments, cache, lock)


def interrupt(*_: object) -> None:
    """The suites have process groups of their own. Further signals must not keep this program from ending them."""
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    print("\n=== Interrupted. Ending the suites.", file=sys.stderr)
    raise KeyboardInterrupt


if __name__ == "__main__":
    for number in STOP_SIGNALS:
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, interrupt)
    try:
        sys.exit(0 if main(parse_arguments()) else 1)
    except (CheckError, OSError, subprocess.CalledProcessError) as error:
        print(error, file=sys.stderr)
        sys.exit(2)
    except KeyboardInterrupt:
        sys.exit(130)
