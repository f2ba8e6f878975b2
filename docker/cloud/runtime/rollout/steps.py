"""The Lambda function behind the stack's custom resources. A failed step rolls the deployment back.

Fixed       refuses a change of the settings that are fixed, and secrets that the running nodes lack. It also lets a
            failed first deployment be repeated.
Region      refuses an image or a secret that the hosts cannot reach.
Ami         keeps the first AMI that it is given.
Members     changes the number of replicas, and moves the data off the nodes that the deployment deletes.
Registered  waits until ECS knows a host. The host then has its volume.
Loading     waits like Ready, but leaves a timeout to the next step.
Ready       waits until a node has caught up, before the next one stops.
Shards      doubles the shards, once all nodes run.
"""

import json
import os
import time
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Any

import boto3
from botocore.exceptions import ClientError

# Lambda ends the function after 15 minutes.
STEP_SECONDS = 14 * 60
POLL_SECONDS = 3
RESPONSE_ATTEMPTS = 4

Json = dict[str, Any]
client = cache(boto3.client)


class NotYet(Exception):
    """The awaited condition does not hold yet."""


def handle(event: Json, _context: object) -> None:
    try:
        run_step(event, time.monotonic() + STEP_SECONDS)
    except Exception as error:  # CloudFormation needs a response in every case.
        respond(event, "FAILED", str(error))
    else:
        respond(event, "SUCCESS", "")


def run_step(event: Json, deadline: float) -> None:
    if event["RequestType"] == "Delete":
        if event["ResourceType"] == "Custom::Fixed":
            unprotect_failed_stack(event["StackId"])
        return
    new = event["ResourceProperties"]
    old = event.get("OldResourceProperties") or new
    match event["ResourceType"]:
        case "Custom::Fixed":
            check_fixed(json.loads(physical_id(event)), new["Settings"])
            check_secrets(old, new)
        case "Custom::Region":
            check_regions(new["Regions"])
        case "Custom::Members":
            change_members(old, new, deadline)
        case "Custom::Shards" if must_reshard(event):
            reshard(new, deadline)
        case "Custom::Registered":
            wait(lambda: check_registered(find_instance(new)), deadline)
        case "Custom::Loading":
            with suppress(TimeoutError):
                run_step(event | {"ResourceType": "Custom::Ready"}, deadline)
        case "Custom::Ready" if event["RequestType"] in new.get("WaitOn", []):
            wait(lambda: trandb(find_instance(new), "status", deadline), deadline)


def change_members(old: Json, new: Json, deadline: float) -> None:
    """Fewer replicas come first: a cluster keeps at least one node for each. More follow as their nodes join."""

    def run(arguments: str) -> None:
        wait(lambda: trandb(find_instance(new), arguments, deadline), deadline)

    # The stack of an earlier release lacks the property, and its hosts lack the command.
    if "Replicas" in old and "Replicas" in new and old["Replicas"] != new["Replicas"]:
        run(f"cluster replicas {new['Replicas']} --yes --wait 1m")
    if set(old["Names"]) - set(new["Names"]):
        run(f"cluster shrink --wait 1m --keep {','.join(new['Names'])}")


def must_reshard(event: Json) -> bool:
    """Shards cannot merge, so a rollback leaves them. An earlier release's stack creates this step in an update."""
    new = event["ResourceProperties"]
    before = event.get("OldResourceProperties", {}).get("Shards", 0)
    return int(new["Shards"]) > max(int(before), int(json.loads(new["Fixed"])["shards"]))


def reshard(new: Json, deadline: float) -> None:
    """The alarms of the new shards follow this step. Splits that outlast it are no reason for a rollback."""
    command = f"cluster reshard {new['Shards']}"
    if patterns := new.get("Partitions"):
        command += f" --partition='{patterns}'"
    wait(lambda: trandb(find_instance(new), f"{command} --detach", deadline), deadline)
    with suppress(TimeoutError):
        wait(lambda: trandb(find_instance(new), f"{command} --wait 1m", deadline), deadline)


def physical_id(event: Json) -> str:
    """Returns an id that never changes. Those of `Fixed` and `Ami` store the first settings and the first AMI."""
    if "PhysicalResourceId" in event:
        return str(event["PhysicalResourceId"])
    if event["ResourceType"] == "Custom::Fixed":
        return json.dumps(event["ResourceProperties"]["Settings"])
    if event["ResourceType"] == "Custom::Ami":
        return str(event["ResourceProperties"]["Latest"])
    return str(event["LogicalResourceId"])


def check_fixed(first: Json, settings: Json) -> None:
    for key, value in first.items():
        wanted: Any = settings.get(key, value)
        if key == "shards":
            check_doubled(int(value), int(wanted))
        elif wanted != value:
            raise ValueError(f"{key} is fixed at {value}: to change it, restore a backup into a new stack")


def check_secrets(old: Json, new: Json) -> None:
    """A stack without the property has generated no secrets, so neither its nodes nor its clients have them."""
    if "Enforces" not in old and (enforced := json.loads(new.get("Enforces", "{}"))):
        remedy = " and ".join(f"{setting} = true" for setting in enforced.values())
        raise ValueError(
            f"updated nodes would refuse the others or the clients, which have no {' or '.join(enforced)} yet: "
            f"deploy with {remedy}, and later without, as CHANGELOG.md describes"
        )


def check_doubled(first: int, shards: int) -> None:
    """The setting 0 founds one shard, and later keeps any number."""
    first = first or 1
    if shards and (shards % first or (shards // first).bit_count() != 1):
        raise ValueError(f"shards began at {first}, and can only be doubled: {2 * first}, {4 * first} and so on")


def check_regions(regions: Json) -> None:
    own = os.environ["AWS_REGION"]
    for key, region in regions.items():
        if region != own:
            raise ValueError(f"{key} is in {region}, which the hosts cannot reach: replicate it to {own}")


def unprotect_failed_stack(stack: str) -> None:
    """Lets the next `cdk deploy` delete a stack whose creation has failed. An error must not stop the rollback."""
    cloudformation = client("cloudformation")
    try:
        # The rollback of an update has another status.
        if cloudformation.describe_stacks(StackName=stack)["Stacks"][0]["StackStatus"] == "ROLLBACK_IN_PROGRESS":
            cloudformation.update_termination_protection(StackName=stack, EnableTerminationProtection=False)
    except ClientError as error:
        print(error)


def wait(check: Callable[[], None], deadline: float) -> None:
    while True:
        try:
            return check()
        except (NotYet, ClientError) as error:  # A new host or role is unknown to AWS's services at first.
            print(error)
            if time.monotonic() >= deadline:
                raise TimeoutError(f"timed out: {error}") from error
        time.sleep(POLL_SECONDS)


def find_instance(properties: Json) -> str:
    """Returns the running instance of a host, once its predecessor has drained."""
    wanted = {"instance-state-name": "running", f"tag:{os.environ['TAG']}": properties["Host"]}
    filters = [{"Name": name, "Values": [value]} for name, value in wanted.items()]
    reservations = client("ec2").describe_instances(Filters=filters)["Reservations"]
    ids = [instance["InstanceId"] for reservation in reservations for instance in reservation["Instances"]]
    if len(ids) != 1:
        raise NotYet(f"{properties['Host']} has {len(ids)} running hosts: see the activity of its Auto Scaling group")
    return str(ids[0])


def check_registered(instance: str) -> None:
    found = client("ecs").list_container_instances(
        cluster=os.environ["CLUSTER"], filter=f"ec2InstanceId == {instance}", status="ACTIVE"
    )
    if not found["containerInstanceArns"]:
        raise NotYet(f"{instance} has not joined ECS: see `journalctl -u ecs` there")


def trandb(instance: str, arguments: str, deadline: float) -> None:
    """Runs the `trandb` command on a host, which has the network access and the credentials."""
    ssm = client("ssm")
    sent = ssm.send_command(
        InstanceIds=[instance],
        DocumentName=os.environ["DOCUMENT"],
        Parameters={"arguments": [arguments]},
        TimeoutSeconds=30,
    )
    result: Json = {}

    def check_finished() -> None:
        result.update(ssm.get_command_invocation(CommandId=sent["Command"]["CommandId"], InstanceId=instance))
        if result["Status"] in ("Pending", "InProgress", "Delayed"):
            raise NotYet(f"`trandb {arguments}` has not succeeded on {instance}: see the stack's log group")

    time.sleep(POLL_SECONDS)
    wait(check_finished, deadline)
    if result["Status"] != "Success":
        raise NotYet(f"`trandb {arguments}` on {instance}: {result.get('StandardErrorContent') or result['Status']}")


def respond(event: Json, status: str, reason: str) -> None:
    body = {key: event[key] for key in ("StackId", "RequestId", "LogicalResourceId")}
    # A response has at most 4,096 bytes.
    body |= {"Status": status, "Reason": reason[:500], "PhysicalResourceId": physical_id(event)}
    # The URL is signed for an empty content type.
    request = urllib.request.Request(
        event["ResponseURL"], json.dumps(body).encode(), {"Content-Type": ""}, method="PUT"
    )
    for attempts_left in reversed(range(RESPONSE_ATTEMPTS)):
        try:
            urllib.request.urlopen(request, timeout=5).close()
            return
        except OSError:
            if not attempts_left:
                raise
            time.sleep(POLL_SECONDS)
