"""One run of some suites in the cache's tree, and its report."""

import os
import re
import subprocess
import time
from functools import cached_property
from pathlib import Path

import rules
from cache import Cache, File
from jobs import Job, Result
from records import Records
from suites import BUILD, Suite, Suites

SLOWEST_TESTS_SHOWN = 20

FOREIGN_VARIABLES = re.compile(
    r"TRANDB_(?!HISTORIES$)|PROPTEST_|INSTA_|PYTEST_|NODE_OPTIONS$|GIT_|SOURCE_COMMIT$|.*RUSTFLAGS$"
    r"|CARGO_(TARGET_DIR$|BUILD_(TARGET|BUILD)_DIR$|PROFILE_)"
)
"""Variables that would change the seeds, the tests, the build or the repository of a check."""

PLACEHOLDER_COMMIT = "0000000"
"""The commit that the release check's programs name. With the true one, each edit would link them again for minutes."""


def run_rustc(*arguments: str) -> str:
    return subprocess.run(["rustc", *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


class Run:
    def __init__(self, suites: Suites, cache: Cache, lock: int, records: Records) -> None:
        self._suites = suites
        self._cache = cache
        self._lock = lock
        self._records = records
        self._began = time.monotonic()
        self._results: list[Result] = []
        self._problems: list[str] = []
        self._starters = cache.logs / "starters.txt"
        self._starters.write_text("")
        host = run_rustc("--print", "host-tuple").upper().replace("-", "_")
        self._environment = {name: value for name, value in os.environ.items() if not FOREIGN_VARIABLES.match(name)} | {
            "CARGO_INCREMENTAL": "0",
            "CARGO_TERM_COLOR": "never",
            "CARGO_TERM_QUIET": "false",
            f"CARGO_TARGET_{host}_RUNNER": str(cache.tree / ".ci/timed-test"),
            "PROCESS_STARTERS": str(self._starters),
        }

    @property
    def has_passed(self) -> bool:
        return not self._problems

    @cached_property
    def _build(self) -> rules.Build:
        return rules.Build.inspect(self._cache.tree, self._environment)

    def execute(self, suites: list[Suite], files: dict[str, File]) -> None:
        """Runs the suites in their order, each on these files. Only a failed build ends the run early."""
        jobs: list[Job] = []
        try:
            for suite in suites:
                if suite.waits:
                    self._finish_background(jobs)
                self._cache.write(files)
                jobs.append(self._start(suite))
                if not suite.background and not self._finish(jobs[-1], jobs) and suite.name == BUILD:
                    return
            self._finish_background(jobs)
        except KeyboardInterrupt:
            self._finish_background([job for job in jobs if job.suite.background and job.poll()])
            raise
        finally:
            for job in jobs:
                job.stop()

    def _start(self, suite: Suite) -> Job:
        environment = dict(self._environment)
        if suite.tier != "gate":
            environment["CHECK_SEED"] = str(self._records.seed(suite))
        if suite.tier == "release":
            environment["SOURCE_COMMIT"] = PLACEHOLDER_COMMIT
        log = self._cache.logs / f"{suite.name}.log"
        return Job(suite, self._cache.tree, log, environment, self._lock)

    def _finish_background(self, jobs: list[Job]) -> None:
        judged = [result.suite for result in self._results]
        for job in jobs:
            if job.suite not in judged:
                self._finish(job, jobs)

    def _finish(self, job: Job, others: list[Job]) -> bool:
        """Waits for a job, and judges it. Returns whether it has passed."""
        suite = job.suite
        print(f"\n=== {suite.name}: {suite.about}", flush=True)
        result = job.follow(others)
        if suite.tier == "gate" and self._suites.follows_build(suite):
            result.problems += rules.find_compilations(result.output)
        if suite.ignored and not result.problems:
            result.problems += rules.find_skipped_tests(suite, self._build.ignored_tests, result.output)
        print(f"=== {suite.name}: {'FAILED' if result.problems else 'passed'} after {result.seconds:.0f} s", flush=True)
        if result.problems:
            self._problems.append(f"{suite.name}: {'; '.join(result.problems)}. To repeat it: just suite {suite.name}")
        self._results.append(result)
        if suite.tier == "release":
            self._records.store(suite, has_passed=not result.problems)
        return not result.problems

    def judge_gate(self) -> None:
        """Applies the rules for the whole gate, unless its build has failed."""
        if len(self._results) < len(self._suites.of_tier("gate")):
            return
        counts = rules.count_work(self._build, [result.output for result in self._results], self._starters)
        print("\nThe largest test executables:")
        for source, size in sorted(self._build.code_bytes.items(), key=lambda item: -item[1])[:5]:
            print(f"{size >> 20:5} MiB  {source}")
        print(f"\n{'count':>10} {'ceiling':>10}")
        for name, ceiling in self._suites.ceilings.items():
            print(f"{counts[name]:10} {ceiling:10}  {name}")
        self._problems += rules.find_unclaimed_tests(self._suites, self._build.ignored_tests)
        self._problems += rules.find_excess(counts, self._suites.ceilings)

    def report(self) -> None:
        output = "\n".join(result.output for result in self._results)
        timed = re.findall(r"^test (\S+) \.\.\. .*<([0-9.]+)s>$", output, re.MULTILINE)
        if timed:
            print("\nThe slowest tests:")
        for test, seconds in sorted(timed, key=lambda pair: -float(pair[1]))[:SLOWEST_TESTS_SHOWN]:
            print(f"{float(seconds):5.0f} s  {test}")
        print(f"\n{'time':>7} {'CPU':>7}")
        for result in self._results:
            failed = "  FAILED" if result.problems else ""
            print(f"{result.seconds:5.0f} s {result.cpu_seconds:5.0f} s  {result.suite.name}{failed}")
        print(f"\n=== {'Passed' if self.has_passed else 'FAILED'} after {time.monotonic() - self._began:.0f} s")
        for problem in self._problems:
            print(problem)
        if self._problems:
            print(f"The logs are in {self._cache.logs}. The tests ran in {self._cache.tree}.")


def add_cargo_programs_to_path() -> None:
    programs = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo") / "bin"
    os.environ["PATH"] = f"{programs}{os.pathsep}{os.environ['PATH']}"
