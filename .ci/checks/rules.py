"""Rules that keep the gate light and the list of suites complete. They count work, and never seconds."""

import json
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from suites import Suite, Suites


@dataclass(frozen=True)
class Build:
    """Facts about the compiled tests."""

    ignored_tests: list[str]
    code_bytes: dict[str, int]
    """The machine code and the constants of each test executable."""

    @staticmethod
    def inspect(tree: Path, environment: dict[str, str]) -> "Build":
        def output(*command: str) -> list[str]:
            done = subprocess.run(command, cwd=tree, env=environment, check=True, stdout=subprocess.PIPE, text=True)
            return done.stdout.splitlines()

        ignored_tests, code_bytes = [], {}
        for line in output("just", "_compile-tests", "--quiet", "--message-format=json"):
            message = json.loads(line)
            if (executable := message.get("executable")) and message["profile"]["test"]:
                listed = output(executable, "--list", "--ignored", "--format=terse")
                ignored_tests += [test.removesuffix(": test") for test in listed]
                source = Path(message["target"]["src_path"]).relative_to(tree.resolve())
                code_bytes[str(source)] = int(output("size", executable)[1].split()[0])
        return Build(ignored_tests, code_bytes)


def find_unclaimed_tests(suites: Suites, ignored_tests: list[str]) -> list[str]:
    """Each ignored test must belong to a suite, and each filter of a suite must select a test."""
    unclaimed = [test for test in ignored_tests if not any(suite.claims(test) for suite in suites.all)]
    filters = [(suite, part) for suite in suites.all for part in suite.ignored]
    unused = [(suite, part) for suite, part in filters if not any(part in test for test in ignored_tests)]
    return [f"the ignored test {test} belongs to no suite: add it to .ci/suites.toml" for test in unclaimed] + [
        f"no ignored test matches {part!r} of the suite {suite.name}" for suite, part in unused
    ]


def find_skipped_tests(suite: Suite, ignored_tests: list[str], output: str) -> list[str]:
    """A suite must run the ignored tests that it claims."""
    started = set(re.findall(r"test (\S+) (?:- should panic )?\.\.\. (?!ignored)", output))
    return [f"{test} did not run" for test in ignored_tests if suite.claims(test) and test not in started]


def find_compilations(output: str) -> list[str]:
    """The gate has one build."""
    crates = re.findall(r"^ +(?:Compiling|Checking) (\S+) v\d", output, re.MULTILINE)
    return [f"compiled after the build: {', '.join(crates)}"] if crates else []


def count_work(build: Build, outputs: list[str], starters: Path) -> dict[str, int]:
    """Returns the counts that have a ceiling. `starters` has a test's name for each process that it has started."""
    ticks = re.findall(r"simulated ([0-9]+) ticks$", "\n".join(outputs), re.MULTILINE)
    return {
        "test_code_mib": sum(build.code_bytes.values()) >> 20,
        "simulated_ticks": sum(map(int, ticks)),
        "tests_with_processes": len(set(starters.read_text().splitlines())),
    }


def find_excess(counts: dict[str, int], ceilings: dict[str, int]) -> list[str]:
    """A count of 0 is a fault of the counting."""
    return [
        f"{name} is {counts[name]}, and must be from 1 to {ceiling}"
        for name, ceiling in ceilings.items()
        if not 0 < counts[name] <= ceiling
    ]
