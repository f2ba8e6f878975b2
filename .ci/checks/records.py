"""The results of the release check. Each result holds only for the inputs with which its suite ran."""

import hashlib
from pathlib import Path

from cache import File
from suites import Suite


class Records:
    def __init__(self, folder: Path, files: dict[str, File], compiler: str) -> None:
        self._folder = folder
        self._files = files
        self._compiler = compiler

    def status(self, suite: Suite) -> str:
        """Returns `passed`, `failed`, `stale` or `never run`."""
        try:
            inputs, _, result = (self._folder / suite.name).read_text().strip().partition(" ")
        except FileNotFoundError:
            return "never run"
        return result if inputs == self._hash_inputs(suite) and result in ("passed", "failed") else "stale"

    def store(self, suite: Suite, has_passed: bool) -> None:
        (self._folder / suite.name).write_text(f"{self._hash_inputs(suite)} {'passed' if has_passed else 'failed'}\n")

    def _hash_inputs(self, suite: Suite) -> str:
        digest = hashlib.sha256(repr((self._compiler, suite.command, suite.ignored)).encode())
        for name, file in sorted(self._files.items()):
            if any(f"{name}/".startswith(f"{path}/") for path in suite.inputs):
                digest.update(repr((name, file.is_link, file.is_executable, len(file.content))).encode())
                digest.update(file.content)
        return digest.hexdigest()
