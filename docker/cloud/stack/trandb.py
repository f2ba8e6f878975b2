"""The stack. It names no account or region, and looks nothing up."""

import json

from aws_cdk import CfnOutput, Fn, Stack
from aws_cdk import aws_ecs as ecs
from constructs import Construct

from .alarms import Alarms
from .drain import Drain
from .node import Node
from .rollout import Rollout
from .secret_files import ADMIN_TOKEN, PEER_SECRET
from .settings import Settings
from .shared import Shared

# A change of these would replace the network, keep a node from starting, or have no effect. Shards may double.
FIXED = ["shards", "architecture", "cidr", "vpc", "subnets", "zones"]


class TranDb(Stack):
    def __init__(self, scope: Construct, settings: Settings) -> None:
        super().__init__(scope, settings.name, description="A TranDB cluster", termination_protection=True)
        shared = Shared(self, settings)
        rollout = Rollout(self, shared)

        fixed = {key: json.dumps(getattr(settings, key)) for key in FIXED}
        first = rollout.step(self, "Fixed", Settings=fixed, Enforces=json.dumps(enforced_secrets(settings)))
        shared.network.node.add_dependency(first)
        if regions := settings.required_regions:
            shared.network.node.add_dependency(rollout.step(self, "Region", Regions=regions))

        ami = settings.ami or self._first_ami(settings, rollout)

        # This step comes before the nodes, so that the rollback of a failed growth runs it, too.
        previous = rollout.step(
            self, "Members", Host=f"n1.{settings.domain}", Names=settings.node_names, Replicas=str(settings.replicas)
        )
        previous.node.add_dependency(shared.network, Drain(self, shared))
        for index in range(settings.nodes):
            previous = Node(self, shared, rollout, index, ami, after=previous).ready

        partitions = {"Partitions": ",".join(settings.partitions)} if settings.partitions else {}
        shards = rollout.step(
            self, "Shards", Host=f"n1.{settings.domain}", Shards=str(settings.shards), Fixed=first.ref, **partitions
        )
        shards.node.add_dependency(previous)

        alarms = Alarms(self, settings)
        alarms.node.add_dependency(shards)

        outputs = {
            "Endpoint": settings.url("db"),
            "Vpc": shared.network.vpc.vpc_id,
            "Subnets": Fn.join(",", [subnet.subnet_id for subnet in shared.network.subnets]),
            "HostedZone": shared.network.namespace.namespace_hosted_zone_id,
            "BackupBucket": shared.backups.bucket_name,
            "LogGroup": shared.logs.log_group_name,
            "AlarmTopic": alarms.topic.topic_arn,
        }
        if settings.generates_token:
            outputs["AdminToken"] = shared.generated_secrets[ADMIN_TOKEN]
        for name, value in outputs.items():
            CfnOutput(self, name, value=value)

    def _first_ami(self, settings: Settings, rollout: Rollout) -> str:
        """CloudFormation reads the latest AMI at each deployment, and would replace all hosts. The step prevents it."""
        hardware = ecs.AmiHardwareType.ARM if settings.architecture == "arm64" else ecs.AmiHardwareType.STANDARD
        latest = ecs.EcsOptimizedImage.amazon_linux2023(hardware).get_image(self).image_id
        return str(rollout.step(self, "Ami", Latest=latest).ref)


def enforced_secrets(settings: Settings) -> dict[str, str]:
    """Returns the generated secrets that the nodes require, each with the setting that makes it optional."""
    enforced = {}
    if settings.generates_token and not settings.insecure:
        enforced[ADMIN_TOKEN] = "insecure"
    if settings.generates_peer_secret and not settings.allow_plain_peers:
        enforced[PEER_SECRET] = "allow_plain_peers"
    return enforced
