"""The host's agent when something fails. The rehearsal runs it against real nodes."""

import json
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from unittest.mock import Mock, call

import pytest

from runtime import host_agent
from runtime.host_agent import Host, HostError

from . import fake_aws
from .template import synthesize


@pytest.fixture
def host(tmp_path, monkeypatch):
    monkeypatch.setattr(host_agent, "DEVICES", tmp_path)
    monkeypatch.setattr(host_agent, "INSTANCE_ID", Mock(read_text=lambda: "i-1\n"))
    monkeypatch.setattr(host_agent, "ATTACH_DELAY_SECONDS", 0)
    host = Host(**synthesize().agent_config("n1"))
    host.aws = partial(fake_aws.command, tmp_path)
    host.data_directory, host.secrets_directory = str(tmp_path / "data"), str(tmp_path / "run" / "secrets")
    Path(host.data_directory).mkdir()
    return host


def test_attach_waits_for_previous_host(host, monkeypatch):
    monkeypatch.setattr(host_agent, "ATTACH_ATTEMPTS", 3)
    with pytest.raises(HostError, match="terminate that instance"):
        host.attach()
    host.aws = Mock(side_effect=[["false"], ["touch", host.device]])
    host.attach()


def test_only_blank_volume_is_formatted(host, monkeypatch):
    run = host_agent.run
    monkeypatch.setattr(host_agent, "run", lambda *command: "" if command[0] == "mount" else run(*command))
    monkeypatch.setattr("os.chown", Mock())
    host.device.write_bytes(bytes(8 << 20))
    host.mount()
    signature = run("wipefs", "--no-act", host.device)
    assert "ext4" in signature
    host.mount()
    assert run("wipefs", "--no-act", host.device) == signature


def test_incomplete_secret_changes_nothing(host, tmp_path):
    def fetch(**files):
        (tmp_path / "secret").write_text(json.dumps(files))
        host.fetch_secrets()

    host.secret, host.secret_files, host.generated_secrets = "secret", ["a", "b"], {}
    fetch(a="1", b="1")
    fetch(a="2", b="1", unused="1")
    with pytest.raises(HostError, match="must be a JSON object"):
        fetch(a="3")
    assert {path.name: path.read_text() for path in Path(host.secrets_directory).iterdir()} == {"a": "2", "b": "1"}


def test_generated_secrets_become_the_files_of_the_task(host: Host, tmp_path: Path) -> None:
    for arn in host.generated_secrets.values():
        (tmp_path / arn).write_text(arn)
    host.fetch_secrets()
    (container,) = synthesize().one("TaskDefinition", "n1")["ContainerDefinitions"]
    paths = {entry["Name"]: entry["Value"] for entry in container["Environment"]} | host.command_environment
    for variable, secret in (("ADMIN_TOKEN", "AdminToken"), ("TOKEN", "AdminToken"), ("PEER_SECRET", "PeerSecret")):
        file = Path(host.secrets_directory, Path(paths[f"TRANDB_{variable}_FILE"]).relative_to("/secrets"))
        assert file.read_text() == synthesize().id("Secret", f"Shared{secret}")


def old_backup(folder: Path, days: int) -> Path:
    path = folder / (datetime.now(UTC) - timedelta(days=days)).strftime(host_agent.BACKUP_NAME)
    path.touch()
    return path


def test_stored_backup_deletes_only_old_backups(host: Host, tmp_path: Path) -> None:
    host.trandb = lambda *_: ["echo", "whole"]
    old, recent, foreign = old_backup(tmp_path, 31), old_backup(tmp_path, 29), tmp_path / "trandb-2020-audit.backup"
    foreign.touch()
    host.backup()
    assert [path.exists() for path in (old, recent, foreign)] == [False, True, True]
    assert len([*tmp_path.glob("*.backup")]) == 3


@pytest.mark.parametrize("failing", ["list", "backup", "s3"])
def test_failed_backup_deletes_none(host: Host, tmp_path: Path, failing: str) -> None:
    aws, newest = host.aws, old_backup(tmp_path, 400)
    host.trandb = lambda verb, *_: ["false"] if verb == failing else ["echo", "whole"]
    host.aws = lambda service, *more: ["false"] if service == failing else aws(service, *more)
    with pytest.raises(HostError):
        host_agent.main(host, ["backup"])
    assert newest.exists()


def test_cut_off_backup_is_not_stored(host, tmp_path):
    host.trandb = lambda verb, *_: ["sh", "-c", "echo half; exit 5"] if verb == "backup" else ["echo", "key"]
    with pytest.raises(HostError, match="no backup was stored: see"):
        host.backup()
    assert not [*tmp_path.glob("*.backup"), *tmp_path.glob("metrics")]


def test_empty_database_is_not_backed_up(host: Host, tmp_path: Path) -> None:
    host.trandb = lambda verb, *_: ["echo", "whole"] if verb == "backup" else ["true"]
    with pytest.raises(HostError, match="the database is empty"):
        host.backup()
    assert not [*tmp_path.glob("*.backup"), *tmp_path.glob("metrics")]


def test_only_recent_backup_delays_next(host, tmp_path):
    host.trandb = lambda *_: ["echo", "whole"]
    (tmp_path / "trandb-2020-01-01T00.00.00Z.backup").touch()
    assert host.is_backup_due()
    host.backup()
    assert not host.is_backup_due()


def test_disk_is_reported_without_node(host, tmp_path):
    host.scrape = Mock(side_effect=ConnectionRefusedError)
    with pytest.raises(ConnectionRefusedError):
        host.report()
    assert json.loads((tmp_path / "metrics").read_text())["MetricName"] == "DiskPercent"


def test_alarms_get_the_values_of_the_node(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    samples = """
        stored_bytes 30
        stored_max_bytes 120
        transactions_in_doubt 0
        shard_transactions_in_doubt{shard="0"} 2
        shard_transactions_in_doubt{shard="1"} 3
        cluster_members{state="up"} 4
        cluster_members{state="silent"} 1
        cluster_members{state="dead"} 2
        group_diverged{group="members"} 0
        group_diverged{group="0"} 1
        group_has_leader{group="members"} 1
        group_has_leader{group="0"} 0
    """
    text = "\n".join(f"trandb_{line.strip()}" for line in samples.strip().splitlines())
    publish = Mock()
    monkeypatch.setattr(host, "scrape", lambda: text)
    monkeypatch.setattr(host, "publish", publish)
    monkeypatch.setattr("shutil.disk_usage", lambda _: Mock(total=100, used=60, free=15))
    host.report()
    assert publish.call_args.args[0] == [
        host.datum("DiskPercent", 80),
        host.datum("MemoryPercent", 25),
        host.datum("TransactionsInDoubt", 5),
        host.datum("MembersDown", 3),
        host.datum("DivergedShards", 1),
        host.datum("HasLeader", 1, Group="members"),
        host.datum("HasLeader", 0, Group="0"),
    ]


@pytest.mark.parametrize(("flags", "is_due", "backups"), [([], False, 0), ([], True, 1), (["--now"], False, 1)])
def test_backup_is_taken_when_due_or_asked_for(flags: list[str], *, is_due: bool, backups: int) -> None:
    agent = Mock(is_backup_due=lambda: is_due)
    host_agent.main(agent, ["backup", *flags])
    assert agent.backup.call_count == backups


@pytest.mark.parametrize(("hours", "is_due"), [(5, False), (6, True)])
def test_backup_is_due_after_its_interval(host: Host, tmp_path: Path, hours: int, *, is_due: bool) -> None:
    (tmp_path / (datetime.now(UTC) - timedelta(hours=hours)).strftime(host_agent.BACKUP_NAME)).touch()
    assert host.is_backup_due() == is_due


def test_new_host_gets_volume_and_secrets() -> None:
    agent = Mock()
    host_agent.main(agent, ["prepare"])
    assert agent.mock_calls == [call.attach(), call.mount(), call.fetch_secrets()]


def test_file_system_follows_its_volume(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    run = Mock()
    monkeypatch.setattr(host_agent, "run", run)
    monkeypatch.setattr(Path, "is_mount", lambda path: path == Path(host.data_directory).parent)
    monkeypatch.setattr(host, "fetch_secrets", Mock())
    host_agent.main(host, ["refresh"])
    run.assert_called_once_with("resize2fs", host.device.resolve())


def test_secrets_are_renewed_although_growth_fails() -> None:
    agent = Mock(grow=Mock(side_effect=HostError))
    with pytest.raises(HostError):
        host_agent.main(agent, ["refresh"])
    agent.fetch_secrets.assert_called_once_with()


def test_command_runs_in_the_container(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    execute = Mock()
    monkeypatch.setattr(host_agent, "run", lambda *_: "container")
    monkeypatch.setattr("os.execvp", execute)
    host_agent.main(host, ["trandb", "restore", "-"])
    # Without `--interactive` a restore would get no input.
    options = ["--interactive", "--env=TRANDB_ENDPOINT=http://n1.trandb.internal:8080"]
    options.append("--env=TRANDB_TOKEN_FILE=/secrets/admin-token")
    execute.assert_called_once_with("docker", ["docker", "exec", *options, "container", "/trandb", "restore", "-"])
