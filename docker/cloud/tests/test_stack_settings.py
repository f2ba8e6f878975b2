"""The effects of settings on the stack. The snapshot covers only their defaults."""

import json
from typing import Any

import pytest

from runtime.rollout.steps import check_secrets
from stack.node import environment, loading_steps
from stack.settings import Settings

from .template import IMAGE, SECURE, Synthesized, synthesize

AMI = "ami-0123456789abcdef0"
NODES = ["n1", "n2", "n3", "n4", "n5"]


@pytest.fixture
def shop() -> Synthesized:
    return synthesize(
        **SECURE,
        name="shop",
        nodes=5,
        replicas=5,
        shards=6,
        partitions=("t/*/", "jobs/"),
        ami=AMI,
        fsync="everysec",
        backup_every_hours=2,
        backup_keep_days=90,
        alarm_email="ops@example.com",
        wait_for_nodes=False,
    )


def test_stack_is_protected_from_removal() -> None:
    assert synthesize().stack.termination_protection


def test_name_separates_stacks(shop: Synthesized) -> None:
    assert shop.stack.stack_name == "shop"
    assert shop.one("PrivateDnsNamespace")["Name"] == "shop.internal"
    assert shop.json["Outputs"]["Endpoint"]["Value"] == "https://db.shop.internal:8080"


def test_hosts_get_the_named_ami(shop: Synthesized) -> None:
    assert [template["LaunchTemplateData"]["ImageId"] for template in shop.all("LaunchTemplate")] == [AMI] * 5


def test_growth_changes_only_the_volumes() -> None:
    before, after = synthesize(image=IMAGE), synthesize(image=IMAGE, volume_gib=100)
    assert [name for name, found in after.resources.items() if found != before.resources[name]] == after.ids("Volume")
    assert [volume["Size"] for volume in after.all("Volume")] == [100] * 3


def test_shrink_keeps_all_named_nodes(shop: Synthesized) -> None:
    assert shop.one("Members")["Names"] == NODES


def test_founders_and_doublings_get_the_partitions(shop: Synthesized) -> None:
    assert shop.one("Shards")["Partitions"] == "t/*/,jobs/"
    for task in shop.all("TaskDefinition"):
        assert {"Name": "TRANDB_PARTITION", "Value": "t/*/,jobs/"} in task["ContainerDefinitions"][0]["Environment"]


def test_waits_can_be_switched_off(shop: Synthesized) -> None:
    assert [step["WaitOn"] for step in shop.all("Ready")] == [[]] * 5


@pytest.mark.parametrize(
    ("variable", "value"), [("TRANDB_REPLICAS", "5"), ("TRANDB_SHARDS", "6"), ("TRANDB_FSYNC", "everysec")]
)
def test_servers_get_the_settings(shop: Synthesized, variable: str, value: str) -> None:
    for task in shop.all("TaskDefinition"):
        assert {"Name": variable, "Value": value} in task["ContainerDefinitions"][0]["Environment"]


def test_backups_expire_as_set(shop: Synthesized) -> None:
    assert shop.agent_config("n1")["backup_keep_days"] == 90


def test_backups_are_taken_as_set(shop: Synthesized) -> None:
    assert shop.agent_config("n1")["backup_every_hours"] == 2


def test_alarms_go_to_the_named_address(shop: Synthesized) -> None:
    assert {"Protocol": "email", "Endpoint": "ops@example.com"}.items() <= shop.one("Subscription").items()


def test_each_group_has_an_alarm(shop: Synthesized) -> None:
    pairs = [pair for alarm in shop.all("Alarm") for pair in alarm["Dimensions"]]
    assert {pair["Value"] for pair in pairs if pair["Name"] == "Group"} == {"members", *"012345"}


def test_new_network_reaches_the_secret(shop: Synthesized) -> None:
    assert ".secretsmanager" in json.dumps(shop.all("VPCEndpoint"))


def test_hosts_may_read_the_secret(shop: Synthesized) -> None:
    allowed = {"Effect": "Allow", "Action": "secretsmanager:GetSecretValue"}
    for node in NODES:
        (policy,) = shop.one("Role", node)["Policies"]
        assert allowed | {"Resource": SECURE["secret"]} in policy["PolicyDocument"]["Statement"]


def test_own_credentials_replace_the_generated_ones(shop: Synthesized) -> None:
    assert not shop.ids("Secret")


@pytest.mark.parametrize(
    ("settings", "variables"),
    [
        ({}, {"ADMIN_TOKEN_FILE", "PEER_SECRET_FILE"}),
        ({"insecure": True}, {"INSECURE", "ALLOWED_HOSTS", "PEER_SECRET_FILE"}),
        ({"allow_plain_peers": True}, {"ADMIN_TOKEN_FILE", "PEER_SECRET_FILE", "ALLOW_PLAIN_PEERS"}),
        (SECURE | {"tls": "on", "tokens": False}, {"ADMIN_TOKEN_FILE"}),
        (SECURE | {"tls": "off"}, {"PEER_SECRET_FILE"}),
        (SECURE | {"tokens": False}, set()),
    ],
)
def test_generated_secrets_protect_the_other_ports(settings: dict[str, Any], variables: set[str]) -> None:
    names = {name.removeprefix("TRANDB_") for name in environment(Settings(**settings), "n1", "a")}
    of_access = {"ADMIN_TOKEN_FILE", "PEER_SECRET_FILE", "INSECURE", "ALLOWED_HOSTS", "ALLOW_PLAIN_PEERS"}
    assert names & of_access == variables


def test_stack_without_secrets_adopts_them_in_two_deployments(shop: Synthesized) -> None:
    without: dict[str, str] = {}
    optional, required = synthesize(insecure=True, allow_plain_peers=True).one("Fixed"), synthesize().one("Fixed")
    with pytest.raises(ValueError, match="deploy with insecure = true and allow_plain_peers = true,"):
        check_secrets(without, required)
    # The refusal's rollback, both deployments, and a stack with its own credentials.
    for old, new in ((required, without), (without, optional), (optional, required), (without, shop.one("Fixed"))):
        check_secrets(old, new)


def test_command_has_the_administrators_token(shop: Synthesized) -> None:
    assert shop.agent_config("n1")["command_environment"]["TRANDB_TOKEN_FILE"].endswith("/admin-token")


@pytest.mark.parametrize(("memory_gib", "throughput"), [(32, None), (64, 256), (128, 512), (256, 1000)])
def test_throughput_grows_with_the_memory(memory_gib: int, throughput: int | None) -> None:
    assert sized(memory_gib).volume_throughput == throughput


@pytest.mark.parametrize(("memory_gib", "steps"), [(64, 0), (128, 1), (256, 2)])
def test_each_128_gib_get_another_wait(memory_gib: int, steps: int) -> None:
    assert loading_steps(sized(memory_gib)) == steps


def sized(memory_gib: int) -> Settings:
    return Settings(cpus=memory_gib // 8, memory_gib=memory_gib, volume_gib=3 * memory_gib)
