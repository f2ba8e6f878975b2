"""The package as a user gets it: installed outside the checkout, in a fresh environment."""

import shutil
import subprocess
import sys
import venv
import zipfile

import pytest
from support import ROOT, code_blocks

PACKAGE = ROOT / "client/python"


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def wheel(folder):
    """Builds the source distribution, and the wheel from that."""
    run(sys.executable, "-m", "build", "--no-isolation", "--outdir", folder, PACKAGE)
    (path,) = folder.glob("*.whl")
    with zipfile.ZipFile(path) as archive:
        files = {name.rsplit("/")[-1]: archive.read(name) for name in archive.namelist()}
    assert "py.typed" in files
    for name in ("LICENSE-APACHE", "LICENSE-MIT"):
        assert files[name] == (ROOT / name).read_bytes()
    return path


def git_url(folder):
    """Commits the present files, so that the test also covers uncommitted changes."""
    shutil.copytree(PACKAGE, folder / "client/python")
    shutil.copy(ROOT / ".gitignore", folder)
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false"]
    for arguments in (["init", "--quiet"], ["add", "."], ["commit", "--quiet", "--message", "Add the client"]):
        run(*git, *arguments, cwd=folder)
    return f"git+{folder.as_uri()}#subdirectory=client/python"


@pytest.mark.parametrize("source", [wheel, git_url])
def test_the_installed_package_runs_the_readme(server, tmp_path, monkeypatch, source):
    for name in ("GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE", "PYTHONPATH"):
        monkeypatch.delenv(name, raising=False)
    venv.create(tmp_path / "environment", symlinks=True)
    python = tmp_path / "environment/bin/python"
    pins = PACKAGE / "requirements.txt"
    install = [sys.executable, "-m", "pip", "--python", python, "install", "--quiet", "--no-compile"]
    run(*install, "--disable-pip-version-check", "--constraint", pins, source(tmp_path / "source"))
    (example,) = code_blocks("client/python/README.md")
    monkeypatch.setenv("TRANDB_ENDPOINT", server.url)
    assert run(python, "-c", f"{example}\nprint(trandb.Client().count())", cwd=tmp_path) == "2\n"
