"""The steps of a deployment. Botocore's stubs check each call against the model of its service."""

import json
from unittest.mock import Mock

import boto3
import pytest
from botocore.stub import Stubber

from runtime.rollout import steps

INSTANCE = "i-0123456789abcdef0"
READY = {"Host": "n1", "WaitOn": ["Update"]}


@pytest.fixture(autouse=True)
def aws(monkeypatch):
    session = boto3.Session("key", "secret", region_name="eu-west-1")
    stubs = {name: Stubber(session.client(name)) for name in ("ec2", "ecs", "ssm")}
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


def expect_instance(aws):
    aws["ec2"].add_response("describe_instances", {"Reservations": [{"Instances": [{"InstanceId": INSTANCE}]}]})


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


def test_other_steps_need_no_cluster():
    responses = [
        send("Create", "Ready", READY),
        send("Delete", "Registered", {"Host": "n1"}),
        send("Update", "Members", {"Names": ["n1", "n2"]}, OldResourceProperties={"Names": ["n1"]}),
    ]
    assert {response["Status"] for response in responses} == {"SUCCESS"}


def test_refused_change_can_roll_back():
    four, eight = ({"Settings": {"shards": count}} for count in "48")
    id = send("Create", "Fixed", four)["PhysicalResourceId"]
    refused = send("Update", "Fixed", eight, OldResourceProperties=four, PhysicalResourceId=id)
    assert (refused["Status"], refused["PhysicalResourceId"]) == ("FAILED", id)
    assert "shards is fixed at 4" in refused["Reason"]
    assert send("Update", "Fixed", four, OldResourceProperties=eight, PhysicalResourceId=id)["Status"] == "SUCCESS"
