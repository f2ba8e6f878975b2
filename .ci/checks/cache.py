"""The folder in which the checks run. It keeps their builds from one run to the next.

    tree/        a copy of the checkout, with its own `target`
    shared       a link to the folder of that name beside the checkout
    logs/        the output of each suite's last run
    records/     the results of the release check

Cargo notices a change by a file's time. So the copy has a fixed path, and only files whose content differs are written.
"""

import fcntl
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

BUILDS_GIB_MAX = 40
"""Cargo never deletes an outdated build. Above this size all builds are deleted."""


@dataclass(frozen=True)
class File:
    """A file or a symbolic link, as git sees it."""

    content: bytes
    is_link: bool
    is_executable: bool

    @staticmethod
    def read(path: Path) -> "File | None":
        if path.is_symlink():
            return File(os.fsencode(os.readlink(path)), is_link=True, is_executable=False)
        if path.is_file():
            return File(path.read_bytes(), is_link=False, is_executable=bool(path.stat().st_mode & 0o100))
        return None

    def write(self, path: Path) -> None:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        path.unlink(missing_ok=True)
        path.parent.mkdir(parents=True, exist_ok=True)
        if self.is_link:
            path.symlink_to(os.fsdecode(self.content))
        else:
            path.write_bytes(self.content)
            path.chmod(0o755 if self.is_executable else 0o644)


def git(folder: Path, *arguments: str, given: str = "") -> str:
    # A hook's variables would point git to the checkout, whatever the folder.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    # The same files get the same commit.
    for role in ("AUTHOR", "COMMITTER"):
        environment |= {f"GIT_{role}_NAME": "check", f"GIT_{role}_EMAIL": "", f"GIT_{role}_DATE": "@0 +0000"}
    command = ["git", "-C", str(folder), *arguments]
    done = subprocess.run(command, check=True, input=os.fsencode(given), stdout=subprocess.PIPE, env=environment)
    return os.fsdecode(done.stdout).removesuffix("\n")


def is_shallow(repository: Path) -> bool:
    return git(repository, "rev-parse", "--is-shallow-repository") == "true"


def list_files(folder: Path) -> list[str]:
    """Returns the paths that git tracks or would add."""
    return sorted(set(git(folder, "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")) - {""})


def read_files(checkout: Path) -> dict[str, File]:
    """Reads the checkout, with its uncommitted changes."""
    return {name: file for name in list_files(checkout) if (file := File.read(checkout / name))}


class Cache:
    def __init__(self) -> None:
        self.folder = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").absolute() / "trandb/checks"
        self.tree = self.folder / "tree"
        self.logs = self.folder / "logs"
        self.records = self.folder / "records"

    @contextmanager
    def lock(self) -> Iterator[int]:
        """Waits until no other check uses the folder, and yields the lock's descriptor.

        If this program is killed, the lock lasts as long as a process has that descriptor.
        """
        for folder in (self.tree, self.logs, self.records):
            folder.mkdir(parents=True, exist_ok=True)
        with (self.folder / "lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                print(f"Another check uses {self.folder}. Waiting for its end.", flush=True)
                fcntl.flock(lock, fcntl.LOCK_EX)
            try:
                yield lock.fileno()
            finally:
                fcntl.flock(lock, fcntl.LOCK_UN)

    def copy(self, checkout: Path, files: dict[str, File]) -> None:
        """Makes the tree equal to these files of the checkout, and gives it the checkout's history."""
        if not (self.tree / ".git").exists():
            git(self.tree, "init", "--quiet", "--initial-branch=main")
        for stale in list((self.tree / ".git").rglob("*.lock")):
            stale.unlink()
        self.write(files)
        self._follow_history(checkout)
        (self.folder / "shared").unlink(missing_ok=True)
        (self.folder / "shared").symlink_to(checkout.parent / "shared")

    def write(self, files: dict[str, File]) -> None:
        """Makes the tree equal to these files. Files that git ignores stay."""
        removed = [name for name in list_files(self.tree) if name not in files]
        for name in removed:
            self._remove(self.tree / name)
        for name, file in files.items():
            if File.read(self.tree / name) != file:
                file.write(self.tree / name)
        git(self.tree, "update-index", "--force-remove", "-z", "--stdin", given="".join(f"{it}\0" for it in removed))
        git(self.tree, "update-index", "--add", "-z", "--stdin", given="".join(f"{it}\0" for it in files))

    def _follow_history(self, checkout: Path) -> None:
        """Sets `HEAD` to that of the checkout. Uncommitted changes become a commit, since some tests read `HEAD`."""
        depth = "--unshallow" if is_shallow(self.tree) and not is_shallow(checkout) else "--update-shallow"
        git(self.tree, "fetch", "--quiet", "--no-tags", depth, str(checkout), "HEAD")
        commit, content = git(self.tree, "rev-parse", "FETCH_HEAD"), git(self.tree, "write-tree")
        if content != git(self.tree, "rev-parse", f"{commit}^{{tree}}"):
            commit = git(self.tree, "commit-tree", "--no-gpg-sign", "-p", commit, "-m", "Uncommitted changes", content)
        # An optimized program names its commit, and is built again whenever the branch is written.
        if commit not in git(self.tree, "for-each-ref", "refs/heads/main"):
            git(self.tree, "update-ref", "refs/heads/main", commit)

    def _remove(self, path: Path) -> None:
        if File.read(path):
            path.unlink()
        for folder in path.parents:
            if not folder.is_dir() or any(folder.iterdir()):
                break
            folder.rmdir()

    def trim(self) -> None:
        """Deletes the builds if they are too large."""
        target = self.tree / "target"
        if not target.exists():
            return
        kib = int(subprocess.run(["du", "-sk", target], check=True, stdout=subprocess.PIPE).stdout.split()[0])
        if kib > BUILDS_GIB_MAX << 20:
            print(f"{target} has more than {BUILDS_GIB_MAX} GiB. Deleting it.", flush=True)
            shutil.rmtree(target)
