"""The drain of a host. Botocore's stubs check each call against the model of its service."""

from collections.abc import Iterator
from unittest.mock import Mock

import boto3
import pytest
from botocore.stub import Stubber

from runtime.drain import hook

ACTION = {"AutoScalingGroupName": "n1", "LifecycleHookName": "trandb-drain", "LifecycleActionToken": "0" * 36}
EVENT = {"detail": ACTION | {"EC2InstanceId": "i-1"}}


@pytest.fixture
def ecs(monkeypatch: pytest.MonkeyPatch) -> Iterator[Stubber]:
    """The stub of ECS. Each test must end with the release of the host."""
    session = boto3.Session("key", "secret", region_name="eu-west-1")
    with Stubber(session.client("ecs")) as ecs, Stubber(session.client("autoscaling")) as groups:
        monkeypatch.setattr(hook, "client", {"ecs": ecs.client, "autoscaling": groups.client}.get)
        monkeypatch.setattr("botocore.waiter.time", Mock())
        monkeypatch.setenv("CLUSTER", "cluster")
        groups.add_response("complete_lifecycle_action", {}, ACTION | {"LifecycleActionResult": "CONTINUE"})
        yield ecs
        ecs.assert_no_pending_responses()
        groups.assert_no_pending_responses()


def expect_draining(ecs: Stubber) -> None:
    wanted = {"cluster": "cluster", "filter": "ec2InstanceId == i-1"}
    ecs.add_response("list_container_instances", {"containerInstanceArns": ["host"]}, wanted)
    draining = {"cluster": "cluster", "containerInstances": ["host"], "status": "DRAINING"}
    ecs.add_response("update_container_instances_state", {}, draining)


def expect_task(ecs: Stubber, *statuses: str) -> None:
    ecs.add_response("list_tasks", {"taskArns": ["task"] if statuses else []})
    for status in statuses:
        ecs.add_response("describe_tasks", {"tasks": [{"lastStatus": status}]})


def expect_deregistration(ecs: Stubber) -> None:
    forced = {"cluster": "cluster", "containerInstance": "host", "force": True}
    ecs.add_response("deregister_container_instance", {}, forced)


def test_host_stays_until_its_node_has_stopped(ecs: Stubber) -> None:
    expect_draining(ecs)
    expect_task(ecs)
    expect_task(ecs, "DEACTIVATING", "STOPPING", "STOPPED")
    expect_deregistration(ecs)
    hook.handle(EVENT, None)


def test_crashed_host_is_deregistered(ecs: Stubber) -> None:
    expect_draining(ecs)
    expect_task(ecs, *["RUNNING"] * (hook.STOP_SECONDS // hook.POLL_SECONDS))
    expect_deregistration(ecs)
    hook.handle(EVENT, None)


def test_unregistered_host_ends_at_once(ecs: Stubber) -> None:
    ecs.add_response("list_container_instances", {"containerInstanceArns": []})
    hook.handle(EVENT, None)


def test_crash_delays_the_repair_by_at_most_three_minutes() -> None:
    assert hook.STOP_SECONDS <= 3 * 60
