"""The resources that all nodes use."""

import re

from aws_cdk import Aws, Duration, RemovalPolicy
from aws_cdk import aws_ecr as ecr
from aws_cdk import aws_ecs as ecs
from aws_cdk import aws_iam as iam
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_logs as logs
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_s3_assets as s3_assets
from aws_cdk import aws_secretsmanager as secretsmanager
from constructs import Construct

from .image import REPOSITORY, image_asset
from .network import Network
from .secret_files import ADMIN_TOKEN, PEER_SECRET
from .settings import ECR_IMAGE, Settings

RUNTIME = REPOSITORY / "docker" / "cloud" / "runtime"


class Shared(Construct):
    def __init__(self, scope: Construct, settings: Settings) -> None:
        super().__init__(scope, "Shared")
        self.settings = settings
        self.network = Network(scope, settings)
        self.cluster = ecs.Cluster(self, "Cluster", vpc=self.network.vpc)
        self.image = self._image()
        self.host_agent = s3_assets.Asset(self, "HostAgent", path=str(RUNTIME / "host_agent.py"))
        self.logs = logs.LogGroup(self, "Logs", retention=logs.RetentionDays.ONE_MONTH)
        tasks = iam.ServicePrincipal("ecs-tasks.amazonaws.com")
        self.execution_role = iam.Role(self, "ExecutionRole", assumed_by=tasks)
        # The server calls no AWS service, so this role has no permissions.
        self.task_role = iam.Role(self, "TaskRole", assumed_by=tasks)
        # The ARNs by the names of their files.
        self.generated_secrets: dict[str, str] = {}
        if settings.generates_token:
            self.generated_secrets[ADMIN_TOKEN] = self._generate_secret("AdminToken")
        if settings.generates_peer_secret:
            self.generated_secrets[PEER_SECRET] = self._generate_secret("PeerSecret")
        self.backups = s3.Bucket(
            self,
            "Backups",
            encryption=s3.BucketEncryption.S3_MANAGED,
            block_public_access=s3.BlockPublicAccess.BLOCK_ALL,
            enforce_ssl=True,
            # An overwritten or deleted backup can be recovered for a week.
            versioned=True,
            lifecycle_rules=[
                # An expiration would also delete the newest backup. The hosts delete the old ones instead.
                s3.LifecycleRule(
                    expired_object_delete_marker=True,
                    noncurrent_version_expiration=Duration.days(7),
                    abort_incomplete_multipart_upload_after=Duration.days(1),
                )
            ],
            removal_policy=RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE,
        )

    def function(
        self, scope: Construct, folder: str, handler: str, timeout: Duration, policy: list[iam.PolicyStatement]
    ) -> lambda_.Function:
        """Adds a Lambda function with the code in a folder of runtime/."""
        function = lambda_.Function(
            scope,
            "Function",
            runtime=lambda_.Runtime.PYTHON_3_14,
            code=lambda_.Code.from_asset(str(RUNTIME / folder), exclude=["__pycache__"]),
            handler=handler,
            timeout=timeout,
            memory_size=256,
            environment={"CLUSTER": self.cluster.cluster_name},
            log_group=self.logs,
            role=iam.Role(scope, "Role", assumed_by=iam.ServicePrincipal("lambda.amazonaws.com")),
            initial_policy=policy,
        )
        self.logs.grant_write(function)
        return function

    def _generate_secret(self, name: str) -> str:
        """Returns the ARN of a random secret. A change of the generator's options would change its value."""
        generator = secretsmanager.SecretStringGenerator(exclude_punctuation=True, password_length=43)
        return str(secretsmanager.Secret(self, name, generate_secret_string=generator).secret_arn)

    def _image(self) -> ecs.ContainerImage:
        if uri := re.fullmatch(ECR_IMAGE, self.settings.image):
            arn = f"arn:{Aws.PARTITION}:ecr:{uri['region']}:{uri['account']}:repository/{uri['repository']}"
            repository = ecr.Repository.from_repository_attributes(
                self, "Repository", repository_arn=arn, repository_name=uri["repository"]
            )
            return ecs.ContainerImage.from_ecr_repository(repository, uri["version"])
        return ecs.ContainerImage.from_docker_image_asset(image_asset(self, self.settings.architecture))
