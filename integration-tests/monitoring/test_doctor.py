"""Exit codes and the bundle of `trandb doctor`. `test_overview.py` shows it faults."""

import tarfile

from servers import trandb


def test_warnings_fail_only_if_strict(servers):
    node = servers.single("--memory-limit", "95%")
    code, findings = node.doctor()
    assert (code, list(findings)) == (0, ["memory_limit_too_high", "no_data_dir"])
    assert node.doctor("--strict")[0] == 9


def test_one_responding_endpoint_is_enough(servers):
    dead = f"http://{servers.address()}"
    assert trandb("--endpoint", dead, "doctor").returncode == 5
    assert "1 node examined" in trandb("--endpoint", f"{dead},{servers.single().url}", "doctor").stdout


def test_bundle_has_logs_without_data(servers, capfd):
    node = servers.cluster_of_one("n1", "--log", "debug", "--slow-log", "0s")
    node.put("private-key", b"private-value")
    path = servers.folder / "bundle.tar.gz"
    node.doctor("--bundle", path)
    with tarfile.open(path) as archive:
        files = {entry.name: archive.extractfile(entry).read() for entry in archive}
    assert "private-" not in capfd.readouterr().err, "not even the full log has the data"
    assert b"joined the cluster" in files["trandb-doctor/1-n1/diagnostics.json"]
    assert b"/keys/..." in files["trandb-doctor/1-n1/slow.json"]
    assert [name for name, content in files.items() if b"private-" in content] == []
