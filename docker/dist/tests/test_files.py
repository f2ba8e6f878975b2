"""The files of each architecture, as they are published."""

import re
import struct
import tarfile
import zipfile
from pathlib import Path

import pytest

from conftest import ARCHITECTURES, CLIENT_NPM, CLIENT_WHEEL, DIST, PROGRAMS, archive, npm_package, package, run, wheel

ELF_MACHINES = {"amd64": 62, "arm64": 183}
PT_INTERP = 3

each_architecture = pytest.mark.parametrize("architecture", ARCHITECTURES)


def read(architecture, name):
    path = archive(architecture)
    with tarfile.open(path) as files:
        return files.extractfile(f"{path.name.removesuffix('.tar.gz')}/{name}").read()


def test_checksums_cover_every_file():
    checked = run("env", f"--chdir={DIST}", "LC_ALL=C", "sha256sum", "--check", "SHA256SUMS").stdout.splitlines()
    files = [path.name for it in ARCHITECTURES for path in (archive(it), package(it), wheel(it), npm_package(it))]
    files += [CLIENT_WHEEL.name, CLIENT_NPM.name]
    assert sorted(checked) == sorted(f"{name}: OK" for name in files)


def test_github_keeps_the_names():
    assert [path.name for path in DIST.iterdir() if not re.fullmatch(r"[\w.+-]+", path.name)] == []


@each_architecture
def test_programs_are_static_and_the_same_in_both_files(architecture, tmp_path):
    run("tar", "--extract", "--strip-components=1", "--file", archive(architecture), "--directory", tmp_path)
    run("dpkg-deb", "--extract", package(architecture), tmp_path)
    for program in PROGRAMS:
        elf = (tmp_path / "bin" / program).read_bytes()
        machine, _, _, offset, _, _, _, size, count = struct.unpack_from("<HIQQQIHHH", elf, 18)
        assert machine == ELF_MACHINES[architecture]
        assert PT_INTERP not in [struct.unpack_from("<I", elf, offset + i * size)[0] for i in range(count)]
        is_same = elf == (tmp_path / "usr/bin" / program).read_bytes()
        assert is_same, program


@each_architecture
def test_wheel_and_npm_package_have_the_same_programs_and_licences(architecture: str, tmp_path: Path) -> None:
    run("tar", "--extract", "--file", archive(architecture), "--directory", tmp_path, "--exclude=bash-completion")
    run("tar", "--extract", "--file", npm_package(architecture), "--directory", tmp_path)
    with zipfile.ZipFile(wheel(architecture)) as files:
        files.extractall(tmp_path)
    for name in ["trandb", "trandb-server", "LICENSE-APACHE", "LICENSE-GLIBC", "LICENSE-MIT", "THIRD-PARTY-NOTICES"]:
        copies = [path.read_bytes() for path in tmp_path.rglob(name) if path.is_file()]
        assert (len(copies), len(set(copies))) == (3, 1), name


@each_architecture
def test_archive_belongs_to_root_and_is_readable(architecture):
    with tarfile.open(archive(architecture)) as files:
        assert {(file.uid, file.gid, file.mode) for file in files} == {(0, 0, 0o644), (0, 0, 0o755)}


@each_architecture
def test_notices_have_the_linked_crates_only(architecture):
    notices = read(architecture, "share/doc/trandb/THIRD-PARTY-NOTICES").decode()
    crates = set(re.findall(r"^([\w-]+) \d\S*: ", notices, re.MULTILINE))
    assert {"openraft", "ring", "rustls", "indicatif"} <= crates
    assert not {"proptest", "serde_derive", "trandb-engine", "clap_mangen"} & crates
    assert "Tokio Contributors" in notices
    assert b"LESSER GENERAL PUBLIC LICENSE" in read(architecture, "share/doc/trandb/LICENSE-GLIBC")


@each_architecture
def test_lintian_has_no_objection(architecture):
    run("lintian", "--fail-on=error,warning", package(architecture))
