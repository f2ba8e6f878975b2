"""The file of settings and its errors."""

import re
import tomllib
from pathlib import Path

import pytest

from stack.node import loading_steps
from stack.rollout import STEP_MINUTES
from stack.settings import Settings, SettingsError

from .template import SECURE


def test_file_lists_all_defaults():
    lines = re.findall(r"^# (\w+ = .*)", (Path(__file__).parents[1] / "settings.toml").read_text(), re.MULTILINE)
    assert tomllib.loads("\n".join(lines)) == vars(Settings())


def test_size_selects_instance_type():
    assert Settings().instance_type == "m6i.large"
    assert Settings(cpus=4, memory_gib=32, volume_gib=96, architecture="arm64").instance_type == "r7g.xlarge"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("nodes =", "cannot be read as TOML"),
        ("node = 3", "node is unknown"),
        ("nodes = true", "nodes must be a whole number"),
        ("nodes = 2", "nodes must be from 3 to 15"),
        ("replicas = 5", "need at least as many nodes"),
        ("memory_gib = 5", "one of [4, 8, 16]"),
        ("memory_gib = 16", "volume_gib must be at least 48"),
        ("fsync = 'often'", "fsync must be one of"),
        ("name = 'my db'", "name must be"),
        ("image = 'trandb:1'", "image in ECR"),
        ("tokens = true", "set secret"),
        (f"insecure = true\ntokens = true\nsecret = '{SECURE['secret']}'", "insecure has no effect"),
        ("client_cidrs = ['10.0.0.1']", "a network looks like"),
        ("client_cidrs = ['0.0.0.0/0']", "admits everything"),
        ("vpc = 'vpc-1'", "three different zones"),
        ("vpc = 'vpc-1'\nzones = ['a', 'b', 'c']", "one in each zone"),
        ("subnets = ['subnet-1']", "set vpc"),
        ("environment = { TRANDB_OTLP_ENDPOINT = 'collector:4318' }", "must look like http://"),
        ("environment = { TRANDB_OTLP_ENDPOINT = 'http://collector:otlp' }", "must look like http://"),
        ("environment = { TRANDB_THREADS = 2 }", "strings in quotes"),
    ],
)
def test_errors_name_the_remedy(tmp_path, text, message):
    path = tmp_path / "settings.toml"
    path.write_text(text)
    with pytest.raises(SettingsError, match=re.escape(message)):
        Settings.read(path)


@pytest.mark.parametrize(("url", "port"), [("", None), ("http://c:4318/v1/traces", 4318), ("https://c", 443)])
def test_collector_port_follows_url(url: str, port: int | None) -> None:
    assert Settings(environment={"TRANDB_OTLP_ENDPOINT": url}).collector_port == port


@pytest.mark.parametrize("memory_gib", [4, 32, 64, 128, 256, 512])
def test_volume_is_read_in_two_thirds_of_the_wait(memory_gib: int) -> None:
    settings = Settings(cpus=max(2, memory_gib // 8), memory_gib=memory_gib, volume_gib=3 * memory_gib)
    throughput = settings.volume_throughput or 125
    assert 4 * throughput <= (settings.volume_iops or 3000)
    # The server stores data in 75 % of its memory, and its directory has up to three times that.
    minutes = 3 * 0.75 * settings.task_memory_mib / throughput / 60
    assert minutes <= 2 / 3 * STEP_MINUTES * (loading_steps(settings) + 1)
