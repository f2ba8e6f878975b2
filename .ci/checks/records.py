"""The results of the release check. Each result holds only for the inputs with which its suite ran."""

import hashlib
import json
from pathlib import Path

from cache import File
from suites import Suite

RESULTS_KEPT = 20
"""The number of results of each suite. Several checkouts and branches share them."""


class Records:
    def __init__(self, folder: Path, files: dict[str, File], compiler: str) -> None:
        self._folder = folder
        self._compiler = compiler
        self._digests = {
            name: (file.is_link, file.is_executable, hashlib.sha256(file.content).digest())
            for name, file in sorted(files.items())
        }

    def status(self, suite: Suite) -> str:
        """Returns `passed`, `failed`, `stale` or `never run`."""
        results = self._load(suite)
        return results.get(self._hash_inputs(suite), "stale" if results else "never run")

    def store(self, suite: Suite, has_passed: bool) -> None:
        results, inputs = self._load(suite), self._hash_inputs(suite)
        results.pop(inputs, None)
        results[inputs] = "passed" if has_passed else "failed"
        written = self._folder / "next"
        written.write_text(json.dumps(dict(list(results.items())[-RESULTS_KEPT:])))
        written.replace(self._folder / f"{suite.name}.json")

    def seed(self, suite: Suite) -> int:
        """Returns a number that changes with the suite's inputs."""
        return int(self._hash_inputs(suite)[:8], 16)

    def _load(self, suite: Suite) -> dict[str, str]:
        """Returns the results by the hashes of their inputs, the oldest first."""
        try:
            return dict(json.loads((self._folder / f"{suite.name}.json").read_text()))
        except (FileNotFoundError, ValueError):
            return {}

    def _hash_inputs(self, suite: Suite) -> str:
        files = [item for item in self._digests.items() if suite.reads(item[0])]
        return hashlib.sha256(repr((self._compiler, suite.command, suite.ignored, files)).encode()).hexdigest()
