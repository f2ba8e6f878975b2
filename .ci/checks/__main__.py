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


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="just")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("check", description="Runs all suites of the gate.")
    release = commands.add_parser(
        "release-check", description="Runs the suites that have not passed with these inputs."
    )
    release.add_argument("--status", action="store_true", help="only print the status; fail unless all have passed")
    commands.add_parser("publish-check", description="Runs all suites that a publisher needs.")
    suite = commands.add_parser("suite", description="Runs the named suites. Without a name it lists all suites.")
    suite.add_argument("names", nargs="*", metavar="NAME")
    return parser.parse_args()


def print_status(suites: list[Suite], records: Records) -> bool:
    """Returns whether all suites have passed."""
    for suite in suites:
        print(f"{records.status(suite):10} {suite.name}")
    return all(records.status(suite) == "passed" for suite in suites)


def with_build(suites: Suites, chosen: list[Suite]) -> list[Suite]:
    """Adds the build if a chosen suite needs it, and restores the order of the list."""
    needs_build = any(suites.follows_build(suite) for suite in chosen)
    return [suite for suite in suites.all if suite in chosen or (needs_build and suite.name == BUILD)]


def main(arguments: argparse.Namespace) -> bool:
    """Returns whether the check has passed."""
    add_cargo_programs_to_path()
    suites, cache, compiler = load_suites(CHECKOUT), Cache(), run_rustc("--version")
    tier = {"check": "gate", "release-check": "release", "publish-check": "publish"}.get(arguments.command)
    chosen = suites.of_tier(tier) if tier else [suites.named(name) for name in arguments.names]
    if not chosen:
        for suite in suites.all:
            print(f"{suite.name:20} {suite.tier:8} {suite.about}")
        return True
    if getattr(arguments, "status", False):
        return print_status(chosen, Records(cache.records, read_files(CHECKOUT), compiler))

    with cache.lock() as lock:
        files = read_files(CHECKOUT)
        records = Records(cache.records, files, compiler)
        due = [suite for suite in chosen if not (tier == "release" and records.status(suite) == "passed")]
        cache.trim()
        cache.copy(CHECKOUT, files)
        run = Run(suites, cache, lock, records)
        run.execute(with_build(suites, due))
        if tier == "gate":
            run.check_ceilings()
        run.report()
        if tier == "release":
            print_status(chosen, records)
        return run.has_passed


if __name__ == "__main__":
    # The suites have process groups of their own, so they end only if this program ends them.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)
    try:
        sys.exit(0 if main(parse_arguments()) else 1)
    except (CheckError, OSError, subprocess.CalledProcessError) as error:
        print(error, file=sys.stderr)
        sys.exit(2)
    except KeyboardInterrupt:
        print("\n=== Interrupted", file=sys.stderr)
        sys.exit(130)
