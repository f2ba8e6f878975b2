"""The steps of a deployment. Botocore's stubs check each call against the model of its service."""

import json
import re
from unittest.mock import Mock

import boto3
import pytest
from botocore.stub import ANY, Stubber

from runtime.rollout import steps
from stack.rollout import COMMANDS, STEP_MINUTES

INSTANCE = "i-0123456789abcdef0"
READY = {"Host": "n1", "WaitOn": ["Update"]}


@pytest.fixture(autouse=True)
def aws(monkeypatch):
    session = boto3.Session("key", "secret", region_name="eu-west-1")
    stubs = {name: Stubber(session.client(name)) for name in ("cloudformation", "ec2", "ecs", "ssm")}
    for stub in stubs.values():
        stub.activate()
    monkeypatch.setattr(steps, "client", lambda name: stubs[name].client)
    monkeypatch.setattr(steps, "POLL_SECONDS", 0)
    monkeypatch.setattr("urllib.request.urlopen", Mock())
    for variable in ("CLUSTER", "DOCUMENT", "TAG"):
        monkeypatch.setenv(variable, variable.lower())
    yield stubs
    for stub in stubs.values():
        stub.assert_no_pending_responses()


def send(request, kind, properties, **more):
    """Returns the response that CloudFormation gets."""
    event = {"StackId": "s", "RequestId": "r", "LogicalResourceId": "l", "ResponseURL": "http://localhost/"}
    event |= {"RequestType": request, "ResourceType": f"Custom::{kind}", "ResourceProperties": properties}
    steps.handle(event | more, None)
    return json.loads(steps.urllib.request.urlopen.call_args.args[0].data)


def expect_instance(aws, count=1):
    reservations = [{"Instances": [{"InstanceId": INSTANCE}]}] * count
    aws["ec2"].add_response("describe_instances", {"Reservations": reservations})


def expect_command(aws, *statuses):
    expect_instance(aws)
    aws["ssm"].add_response("send_command", {"Command": {"CommandId": "0" * 36}})
    for status in statuses:
        aws["ssm"].add_response("get_command_invocation", {"Status": status, "StandardErrorContent": "n2 is down"})


def test_update_waits_for_readiness(aws):
    aws["ec2"].add_response("describe_instances", {"Reservations": []})
    expect_instance(aws)
    aws["ssm"].add_client_error("send_command", "InvalidInstanceId")
    expect_command(aws, "Failed")
    expect_command(aws, "InProgress", "Success")
    assert send("Update", "Ready", READY)["Status"] == "SUCCESS"


def test_service_waits_for_host(aws):
    # The previous host still drains.
    expect_instance(aws, count=2)
    for registered in ([], ["arn"]):
        expect_instance(aws)
        aws["ecs"].add_response("list_container_instances", {"containerInstanceArns": registered})
    assert send("Create", "Registered", {"Host": "n1"})["Status"] == "SUCCESS"


def test_failed_shrink_fails_deployment(aws, monkeypatch):
    monkeypatch.setattr(steps, "STEP_SECONDS", 0)
    expect_command(aws, "Failed")
    response = send("Update", "Members", {"Host": "n1", "Names": ["n1"]}, OldResourceProperties={"Names": ["n1", "n2"]})
    assert response["Status"] == "FAILED"
    assert "n2 is down" in response["Reason"]


def test_replicas_change_before_the_nodes_do(monkeypatch):
    commands = []
    monkeypatch.setattr(steps, "find_instance", lambda _: INSTANCE)
    monkeypatch.setattr(steps, "trandb", lambda _instance, arguments, _deadline: commands.append(arguments))
    small, large = {"Names": ["n1"], "Replicas": "3"}, {"Names": ["n1", "n2"], "Replicas": "5"}
    for old, new in ((small, large), (large, small), ({"Names": ["n1"]}, small), (small, small)):
        assert send("Update", "Members", new, OldResourceProperties=old)["Status"] == "SUCCESS"
    assert [" ".join(command.split()[1:3]) for command in commands] == ["replicas 5", "replicas 3", "shrink --wait"]
    assert all(re.match(COMMANDS, command) for command in commands)


def test_other_steps_need_no_cluster():
    responses = [
        send("Create", "Ready", READY),
        send("Delete", "Registered", {"Host": "n1"}),
        send("Update", "Members", {"Names": ["n1", "n2"]}, OldResourceProperties={"Names": ["n1"]}),
    ]
    assert {response["Status"] for response in responses} == {"SUCCESS"}


def test_refused_change_can_roll_back():
    four, six = ({"Settings": {"shards": count}} for count in "46")
    id = send("Create", "Fixed", four)["PhysicalResourceId"]
    refused = send("Update", "Fixed", six, OldResourceProperties=four, PhysicalResourceId=id)
    assert (refused["Status"], refused["PhysicalResourceId"]) == ("FAILED", id)
    assert "shards began at 4" in refused["Reason"]
    assert send("Update", "Fixed", four, OldResourceProperties=six, PhysicalResourceId=id)["Status"] == "SUCCESS"


def test_only_an_update_refuses_new_secrets() -> None:
    old = {"Settings": {}}
    new = old | {"Enforces": '{"peer-secret": "allow_plain_peers"}'}
    assert send("Create", "Fixed", new)["Status"] == "SUCCESS"
    assert "allow_plain_peers = true" in send("Update", "Fixed", new, OldResourceProperties=old)["Reason"]


@pytest.mark.parametrize(
    ("key", "value", "status"),
    [("shards", "16", "SUCCESS"), ("shards", "12", "FAILED"), ("shards", "2", "FAILED"), ("zones", "8", "FAILED")],
)
def test_only_shards_may_double(key, value, status):
    id = send("Create", "Fixed", {"Settings": {key: "4"}})["PhysicalResourceId"]
    assert send("Update", "Fixed", {"Settings": {key: value}}, PhysicalResourceId=id)["Status"] == status


@pytest.mark.parametrize(
    ("first", "wanted", "status"), [("4", "0", "SUCCESS"), ("0", "2", "SUCCESS"), ("0", "3", "FAILED")]
)
def test_unnamed_shards_begin_at_one_and_keep_any_number(first, wanted, status):
    id = send("Create", "Fixed", {"Settings": {"shards": first}})["PhysicalResourceId"]
    assert send("Update", "Fixed", {"Settings": {"shards": wanted}}, PhysicalResourceId=id)["Status"] == status


def test_doubling_names_the_partitions(monkeypatch):
    commands = []
    monkeypatch.setattr(steps, "find_instance", lambda _: INSTANCE)
    monkeypatch.setattr(steps, "trandb", lambda _instance, arguments, _deadline: commands.append(arguments))
    send("Create", "Shards", {"Shards": "2", "Fixed": '{"shards": "0"}', "Partitions": "t/*/,jobs/"})
    assert commands[0] == "cluster reshard 2 --partition='t/*/,jobs/' --detach"
    assert all(re.match(COMMANDS, command) for command in commands)
    assert not re.match(COMMANDS, "cluster reshard 2 --partition='a' 'b' --detach")


def test_shards_double_but_stay_in_a_rollback(monkeypatch):
    commands = []
    monkeypatch.setattr(steps, "find_instance", lambda _: INSTANCE)
    monkeypatch.setattr(steps, "trandb", lambda _instance, arguments, _deadline: commands.append(arguments))
    four, eight, sixteen = ({"Shards": count, "Fixed": '{"shards": "4"}'} for count in ("4", "8", "16"))
    responses = [
        send("Create", "Shards", four),
        send("Create", "Shards", eight),
        send("Update", "Shards", sixteen, OldResourceProperties=eight),
        send("Update", "Shards", eight, OldResourceProperties=sixteen),
        send("Update", "Shards", four | {"Shards": "0"}, OldResourceProperties=four),
    ]
    assert {response["Status"] for response in responses} == {"SUCCESS"}
    assert commands == [f"cluster reshard {count} --{how}" for count in (8, 16) for how in ("detach", "wait 1m")]
    assert all(re.match(COMMANDS, command) for command in commands)


def test_only_last_wait_fails(aws: dict[str, Stubber], monkeypatch: pytest.MonkeyPatch) -> None:
    assert steps.STEP_SECONDS == 60 * STEP_MINUTES
    monkeypatch.setattr(steps, "STEP_SECONDS", 0)
    for kind, status in (("Loading", "SUCCESS"), ("Ready", "FAILED")):
        expect_command(aws, "Failed")
        assert send("Update", kind, READY)["Status"] == status


def test_first_ami_stays() -> None:
    id = send("Create", "Ami", {"Latest": "ami-1"})["PhysicalResourceId"]
    response = send("Update", "Ami", {"Latest": "ami-2"}, PhysicalResourceId=id)
    assert (response["Status"], response["PhysicalResourceId"]) == ("SUCCESS", "ami-1")


def test_other_region_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_REGION", "eu-west-1")
    assert send("Create", "Region", {"Regions": {"image": "eu-west-1"}})["Status"] == "SUCCESS"
    refused = send("Create", "Region", {"Regions": {"image": "us-east-1"}})
    assert refused["Status"] == "FAILED"
    assert "image is in us-east-1" in refused["Reason"]


def test_only_failed_creation_loses_protection(aws: dict[str, Stubber]) -> None:
    def expect_status(status: str) -> None:
        stack = {"StackName": "s", "CreationTime": "2030-01-31", "StackStatus": status}
        aws["cloudformation"].add_response("describe_stacks", {"Stacks": [stack]})

    expect_status("UPDATE_ROLLBACK_COMPLETE_CLEANUP_IN_PROGRESS")
    expect_status("ROLLBACK_IN_PROGRESS")
    unprotected = {"StackName": "s", "EnableTerminationProtection": False}
    aws["cloudformation"].add_response("update_termination_protection", {}, unprotected)
    aws["cloudformation"].add_client_error("describe_stacks", "AccessDenied")
    for _ in range(3):
        assert send("Delete", "Fixed", {}, PhysicalResourceId="{}")["Status"] == "SUCCESS"


@pytest.mark.parametrize(
    ("kind", "arguments"), [("Ready", "status"), ("Members", "cluster shrink --wait 1m --keep n1,n2")]
)
def test_step_runs_its_command_on_its_host(aws: dict[str, Stubber], kind: str, arguments: str) -> None:
    filters = [{"Name": "instance-state-name", "Values": ["running"]}, {"Name": "tag:tag", "Values": ["n1"]}]
    found = {"Reservations": [{"Instances": [{"InstanceId": INSTANCE}]}]}
    aws["ec2"].add_response("describe_instances", found, {"Filters": filters})
    command = {"InstanceIds": [INSTANCE], "DocumentName": "document", "Parameters": {"arguments": [arguments]}}
    aws["ssm"].add_response("send_command", {"Command": {"CommandId": "0" * 36}}, command | {"TimeoutSeconds": ANY})
    aws["ssm"].add_response("get_command_invocation", {"Status": "Success"})
    before = {"Names": ["n1", "n2", "n3"]}
    assert send("Update", kind, READY | {"Names": ["n1", "n2"]}, OldResourceProperties=before)["Status"] == "SUCCESS"
    assert re.match(COMMANDS, arguments)
