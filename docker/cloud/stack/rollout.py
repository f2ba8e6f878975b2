"""Custom resources that make CloudFormation wait for the database. runtime/rollout has their code."""

from aws_cdk import Aws, CustomResource, Duration, Stack
from aws_cdk import aws_iam as iam
from aws_cdk import aws_ssm as ssm
from constructs import Construct

from .settings import PATTERN_CHARACTERS
from .shared import Shared
from .user_data import NODE_KEY

# The longest wait of one step: see runtime/rollout.
STEP_MINUTES = 14
# The function can run these four commands on a host, and nothing else.
COMMANDS = (
    "^(status|cluster replicas [3579] --yes --wait 1m|cluster shrink --wait 1m --keep [n0-9,]+"
    f"|cluster reshard [0-9]+( --partition='[*,{PATTERN_CHARACTERS}]+')? --(detach|wait 1m))$"
)


class Rollout(Construct):
    def __init__(self, scope: Construct, shared: Shared) -> None:
        super().__init__(scope, "Rollout")
        document = ssm.CfnDocument(
            self,
            "Command",
            document_type="Command",
            content={
                "schemaVersion": "2.2",
                "description": "Runs the trandb command for a deployment.",
                "parameters": {"arguments": {"type": "String", "allowedPattern": COMMANDS}},
                "mainSteps": [
                    {
                        "name": "trandb",
                        "action": "aws:runShellScript",
                        "inputs": {"timeoutSeconds": "120", "runCommand": ["/usr/bin/trandb {{ arguments }}"]},
                    }
                ],
            },
        )
        arn = Stack.of(self).format_arn
        policy = [
            iam.PolicyStatement(actions=["ec2:DescribeInstances", "ssm:GetCommandInvocation"], resources=["*"]),
            iam.PolicyStatement(actions=["ecs:ListContainerInstances"], resources=[shared.cluster.cluster_arn]),
            iam.PolicyStatement(
                actions=["ssm:SendCommand"],
                resources=[arn(service="ssm", resource="document", resource_name=document.ref)],
            ),
            iam.PolicyStatement(
                actions=["ssm:SendCommand"],
                resources=[arn(service="ec2", resource="instance", resource_name="*")],
                conditions={"StringLike": {f"ssm:resourceTag/{NODE_KEY}": f"*.{shared.settings.domain}"}},
            ),
            iam.PolicyStatement(
                actions=["cloudformation:DescribeStacks", "cloudformation:UpdateTerminationProtection"],
                resources=[Aws.STACK_ID],
            ),
        ]
        self._function = shared.function(self, "rollout", "steps.handle", Duration.minutes(15), policy)
        self._function.add_environment("DOCUMENT", document.ref)
        self._function.add_environment("TAG", NODE_KEY)

    def step(self, scope: Construct, kind: str, suffix: str = "", **properties: object) -> CustomResource:
        return CustomResource(
            scope,
            kind + suffix,
            resource_type=f"Custom::{kind}",
            service_token=self._function.function_arn,
            service_timeout=Duration.minutes(16),
            properties=properties,
        )
