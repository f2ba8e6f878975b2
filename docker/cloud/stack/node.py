"""A node: an ECS service with one task, one name and one host."""

from aws_cdk import Duration
from aws_cdk import aws_ec2 as ec2
from aws_cdk import aws_ecs as ecs
from aws_cdk import aws_servicediscovery as discovery
from constructs import Construct, IDependable

from . import secret_files
from .host import Host
from .rollout import STEP_MINUTES, Rollout
from .settings import CLIENT_PORT, FOUNDERS, PEER_PORT, ZONES, Settings
from .shared import Shared
from .user_data import DATA_DIRECTORY, NODE_KEY, SECRETS_DIRECTORY

Service = ecs.CfnService
CONTAINER = "trandb"


class Node(Construct):
    """CloudFormation changes a node in the order `after`, host, service, `ready`."""

    def __init__(
        self, scope: Construct, shared: Shared, rollout: Rollout, index: int, ami: str, after: IDependable
    ) -> None:
        settings = shared.settings
        name = settings.node_names[index]
        super().__init__(scope, name)
        subnet = shared.network.subnets[index % ZONES]

        host = Host(self, shared, name, subnet, ami)
        host.group.node.add_dependency(after)

        # A changed property, such as the version, repeats a step.
        registered = rollout.step(self, "Registered", Host=host.tag, HostVersion=host.version)
        registered.node.add_dependency(host.group)

        task = self._task(shared, name, subnet)
        service = self._service(shared, name, subnet, task)
        service.node.add_dependency(registered, shared.execution_role)

        # No node is ready before the last founder exists.
        wait_on = ["Update"] if index + 1 < FOUNDERS else ["Create", "Update"]
        properties = {
            "Host": host.tag,
            "HostVersion": host.version,
            "Task": task.task_definition_arn,
            "WaitOn": wait_on if settings.wait_for_nodes else [],
        }
        previous = service
        for number in range(loading_steps(settings)):
            loading = rollout.step(self, "Loading", str(number + 1), **properties)
            loading.node.add_dependency(previous)
            previous = loading
        self.ready = rollout.step(self, "Ready", **properties)
        self.ready.node.add_dependency(previous)

    def _task(self, shared: Shared, name: str, subnet: ec2.ISubnet) -> ecs.TaskDefinition:
        settings = shared.settings
        task = ecs.Ec2TaskDefinition(
            self,
            "Task",
            network_mode=ecs.NetworkMode.AWS_VPC,
            execution_role=shared.execution_role,
            task_role=shared.task_role,
        )
        linux = ecs.LinuxParameters(self, "Linux")
        linux.drop_capabilities(ecs.Capability.ALL)
        container = task.add_container(
            CONTAINER,
            image=shared.image,
            environment=environment(settings, name, subnet.availability_zone),
            cpu=settings.cpus * 1024,
            memory_limit_mib=settings.task_memory_mib,
            port_mappings=[ecs.PortMapping(container_port=port) for port in (CLIENT_PORT, PEER_PORT)],
            health_check=ecs.HealthCheck(
                command=["CMD", "/trandb-server", "healthcheck"],
                interval=Duration.seconds(5),
                timeout=Duration.seconds(4),
                retries=6,
                start_period=Duration.minutes(5),
            ),
            # Requests have 8 s to finish, and leaderships 8 s to move. ECS drains the load balancer before.
            stop_timeout=Duration.seconds(30),
            user="65532:65532",
            readonly_root_filesystem=True,
            linux_parameters=linux,
            docker_security_options=["no-new-privileges"],
            docker_labels={NODE_KEY: f"{name}.{settings.domain}"},
            logging=ecs.LogDrivers.aws_logs(
                stream_prefix=name, log_group=shared.logs, mode=ecs.AwsLogDriverMode.NON_BLOCKING
            ),
        )
        task.add_volume(name="data", host=ecs.Host(source_path=DATA_DIRECTORY))
        task.add_volume(name="secrets", host=ecs.Host(source_path=SECRETS_DIRECTORY))
        container.add_mount_points(
            ecs.MountPoint(source_volume="data", container_path="/data", read_only=False),
            ecs.MountPoint(source_volume="secrets", container_path=secret_files.CONTAINER_DIRECTORY, read_only=True),
        )
        return task

    def _service(self, shared: Shared, name: str, subnet: ec2.ISubnet, task: ecs.TaskDefinition) -> ecs.CfnService:
        network = shared.network
        record = discovery.Service(
            self,
            "Name",
            namespace=network.namespace,
            name=name,
            dns_ttl=Duration.seconds(5),
            custom_health_check=discovery.HealthCheckCustomConfig(failure_threshold=1),
        )
        # `ecs.Ec2Service` accepts only a cluster whose hosts the CDK has configured.
        return Service(
            self,
            "Service",
            cluster=shared.cluster.cluster_name,
            task_definition=task.task_definition_arn,
            launch_type="EC2",
            desired_count=1,
            placement_constraints=[
                Service.PlacementConstraintProperty(type="memberOf", expression=f"attribute:{NODE_KEY} == {name}")
            ],
            availability_zone_rebalancing="DISABLED",
            deployment_configuration=Service.DeploymentConfigurationProperty(
                # The old task stops before the new one starts.
                minimum_healthy_percent=0,
                maximum_percent=100,
                # A failed deployment fails the stack's update, and CloudFormation rolls back.
                deployment_circuit_breaker=Service.DeploymentCircuitBreakerProperty(enable=True, rollback=False),
            ),
            # The port opens when the data is loaded.
            health_check_grace_period_seconds=60 * max(30, STEP_MINUTES * (loading_steps(shared.settings) + 1)),
            network_configuration=Service.NetworkConfigurationProperty(
                awsvpc_configuration=Service.AwsVpcConfigurationProperty(
                    subnets=[subnet.subnet_id], security_groups=[network.nodes.security_group_id]
                )
            ),
            service_registries=[Service.ServiceRegistryProperty(registry_arn=record.service_arn)],
            load_balancers=[
                Service.LoadBalancerProperty(
                    container_name=CONTAINER,
                    container_port=CLIENT_PORT,
                    target_group_arn=network.targets.target_group_arn,
                )
            ],
        )


def loading_steps(settings: Settings) -> int:
    """Returns how many steps a large node needs besides `Ready`. A start takes about 4 s for each GiB of memory."""
    return settings.memory_gib // 128


def environment(settings: Settings, name: str, zone: str) -> dict[str, str]:
    founders = [f"{founder}.{settings.domain}:{PEER_PORT}" for founder in settings.node_names[:FOUNDERS]]
    return {
        "TRANDB_NAME": name,
        "TRANDB_ZONE": zone,
        "TRANDB_ADVERTISE": f"{name}.{settings.domain}:{CLIENT_PORT}",
        "TRANDB_PEER_LISTEN": f"0.0.0.0:{PEER_PORT}",
        "TRANDB_PEER_ADVERTISE": f"{name}.{settings.domain}:{PEER_PORT}",
        "TRANDB_PEERS": ",".join(founders),
        "TRANDB_BOOTSTRAP_EXPECT": str(FOUNDERS),
        "TRANDB_REPLICAS": str(settings.replicas),
        **({"TRANDB_SHARDS": str(settings.shards)} if settings.shards else {}),
        **({"TRANDB_PARTITION": ",".join(settings.partitions)} if settings.partitions else {}),
        "TRANDB_DATA_DIR": "/data",
        "TRANDB_FSYNC": settings.fsync,
        **secret_files.variables(secret_files.of_server(settings)),
        **({"TRANDB_INSECURE": "true", "TRANDB_ALLOWED_HOSTS": "*"} if settings.insecure else {}),
        **({"TRANDB_ALLOW_PLAIN_PEERS": "true"} if settings.allow_plain_peers else {}),
        **settings.environment,
    }
