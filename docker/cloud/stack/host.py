"""The host of a node: one instance at a time, and a volume that outlives it.

The host attaches the volume, because a node needs a fast disk that outlives its task. A volume that ECS attaches, as on
Fargate, is new for each task, so the loss of two tasks could lose data. On EFS each commit would wait for NFS.

A node can never run twice: its volume is attached to one host, and only one process can open its data directory.
"""

from aws_cdk import Aws, CfnAutoScalingRollingUpdate, CfnUpdatePolicy, Fn, RemovalPolicy, Size
from aws_cdk import aws_autoscaling as autoscaling
from aws_cdk import aws_ec2 as ec2
from aws_cdk import aws_iam as iam
from constructs import Construct

from .alarms import METRIC_NAMESPACE
from .drain import lifecycle_hook
from .shared import Shared
from .user_data import NODE_KEY, user_data

Group = autoscaling.CfnAutoScalingGroup
Template = ec2.CfnLaunchTemplate


class Host(Construct):
    def __init__(self, scope: Construct, shared: Shared, name: str, subnet: ec2.ISubnet, ami: str) -> None:
        super().__init__(scope, "Host")
        self.tag = f"{name}.{shared.settings.domain}"
        volume = ec2.Volume(
            self,
            "Volume",
            volume_name=self.tag,
            availability_zone=subnet.availability_zone,
            size=Size.gibibytes(shared.settings.volume_gib),
            volume_type=ec2.EbsDeviceVolumeType.GP3,
            throughput=shared.settings.volume_throughput,
            iops=shared.settings.volume_iops,
            encrypted=True,
            removal_policy=RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE,
        )
        role = iam.Role(
            self,
            "Role",
            assumed_by=iam.ServicePrincipal("ec2.amazonaws.com"),
            inline_policies={"Host": self._policy(shared, volume)},
        )
        template = self._launch_template(shared, role, ami, user_data(shared, name, volume.volume_id))
        self.version = template.attr_latest_version_number
        self.group = Group(
            self,
            "Group",
            min_size="1",
            max_size="1",
            vpc_zone_identifier=[subnet.subnet_id],
            launch_template=Group.LaunchTemplateSpecificationProperty(
                launch_template_id=template.ref, version=self.version
            ),
            lifecycle_hook_specification_list=[lifecycle_hook(shared)],
            tags=[
                Group.TagPropertyProperty(key=key, value=self.tag, propagate_at_launch=True)
                for key in ("Name", NODE_KEY)
            ],
        )
        # The old instance must release the volume before the new one can attach it.
        self.group.cfn_options.update_policy = CfnUpdatePolicy(
            auto_scaling_rolling_update=CfnAutoScalingRollingUpdate(min_instances_in_service=0, max_batch_size=1)
        )

    def _launch_template(self, shared: Shared, role: iam.Role, ami: str, script: str) -> ec2.CfnLaunchTemplate:
        profile = iam.InstanceProfile(self, "Profile", role=role)
        root = Template.EbsProperty(encrypted=True, volume_size=30, volume_type="gp3", delete_on_termination=True)
        interface = Template.NetworkInterfaceProperty(
            device_index=0, associate_public_ip_address=False, groups=[shared.network.hosts.security_group_id]
        )
        data = Template.LaunchTemplateDataProperty(
            image_id=ami,
            instance_type=shared.settings.instance_type,
            iam_instance_profile=Template.IamInstanceProfileProperty(arn=profile.instance_profile_arn),
            block_device_mappings=[Template.BlockDeviceMappingProperty(device_name="/dev/xvda", ebs=root)],
            network_interfaces=[interface],
            metadata_options=Template.MetadataOptionsProperty(http_tokens="required"),
            user_data=Fn.base64(script),
        )
        return Template(self, "Template", launch_template_data=data)

    def _policy(self, shared: Shared, volume: ec2.Volume) -> iam.PolicyDocument:
        policy = iam.PolicyDocument()

        def allow(actions: list[str], resource: str, **conditions: dict[str, str]) -> None:
            policy.add_statements(iam.PolicyStatement(actions=actions, resources=[resource], conditions=conditions))

        ec2_arn = f"arn:{Aws.PARTITION}:ec2:{Aws.REGION}:{Aws.ACCOUNT_ID}"
        allow(["ec2:AttachVolume"], f"{ec2_arn}:volume/{volume.volume_id}")
        allow(["ec2:AttachVolume"], f"{ec2_arn}:instance/*", StringEquals={f"aws:ResourceTag/{NODE_KEY}": self.tag})
        allow(["s3:GetObject"], shared.host_agent.bucket.arn_for_objects(shared.host_agent.s3_object_key))
        allow(["s3:ListBucket"], shared.backups.bucket_arn)
        allow(["s3:GetObject", "s3:PutObject", "s3:AbortMultipartUpload"], shared.backups.arn_for_objects("*"))
        # Without s3:DeleteObjectVersion, a deleted backup can still be recovered.
        allow(["s3:DeleteObject"], shared.backups.arn_for_objects("trandb-*"))
        allow(["cloudwatch:PutMetricData"], "*", StringEquals={"cloudwatch:namespace": METRIC_NAMESPACE})
        for secret in filter(None, [shared.settings.secret, *shared.generated_secrets.values()]):
            allow(["secretsmanager:GetSecretValue"], secret)

        # The agent of ECS.
        cluster = shared.cluster.cluster_arn
        allow(["ecs:RegisterContainerInstance", "ecs:DeregisterContainerInstance"], cluster)
        allow(
            [f"ecs:Submit{what}" for what in ("AttachmentStateChanges", "ContainerStateChange", "TaskStateChange")],
            cluster,
        )
        allow(["ecs:Poll", "ecs:StartTelemetrySession"], "*", ArnEquals={"ecs:cluster": cluster})
        allow(["ecs:DiscoverPollEndpoint"], "*")

        # The agent of Systems Manager. AWS's managed policy would let it read all parameters of the account.
        allow(["ssm:UpdateInstanceInformation", "ssm:ListInstanceAssociations"], "*")
        allow([f"ssmmessages:{verb}{kind}Channel" for verb in ("Create", "Open") for kind in ("Control", "Data")], "*")
        return policy
