"""The VPC, the security groups, the private domain and the load balancer."""

from aws_cdk import Duration, Fn
from aws_cdk import aws_ec2 as ec2
from aws_cdk import aws_elasticloadbalancingv2 as elb
from aws_cdk import aws_logs as logs
from aws_cdk import aws_servicediscovery as discovery
from constructs import Construct

from .settings import CLIENT_PORT, PEER_PORT, ZONES, Settings

# The services that hosts call, besides S3.
ENDPOINTS = [
    "ec2",
    "ecr.api",
    "ecr.dkr",
    "ecs",
    "ecs-agent",
    "ecs-telemetry",
    "logs",
    "monitoring",
    "secretsmanager",
    "ssm",
    "ssmmessages",
]


class Network(Construct):
    def __init__(self, scope: Construct, settings: Settings) -> None:
        super().__init__(scope, "Network")
        self.vpc = self._existing_vpc(settings) if settings.vpc else self._new_vpc(settings)
        self.subnets = self.vpc.isolated_subnets
        self.namespace = discovery.PrivateDnsNamespace(self, "Domain", name=settings.domain, vpc=self.vpc)

        self.nodes = self._security_group("Nodes")
        self.nodes.connections.allow_internally(ec2.Port.tcp(PEER_PORT), "Raft")
        self.nodes.connections.allow_internally(ec2.Port.tcp(CLIENT_PORT), "The trandb command")
        if port := settings.collector_port:
            self.nodes.connections.allow_to_any_ipv4(ec2.Port.tcp(port), "Traces")
        self.hosts = self._security_group("Hosts")
        self.hosts.connections.allow_to(self.nodes, ec2.Port.tcp(CLIENT_PORT), "Metrics")
        self.hosts.connections.allow_to_any_ipv4(ec2.Port.HTTPS, "AWS services")

        self.targets = self._load_balancer(settings)

    def _security_group(self, name: str) -> ec2.SecurityGroup:
        return ec2.SecurityGroup(self, name, vpc=self.vpc, allow_all_outbound=False)

    def _existing_vpc(self, settings: Settings) -> ec2.IVpc:
        return ec2.Vpc.from_vpc_attributes(
            self, "Vpc", vpc_id=settings.vpc, availability_zones=settings.zones, isolated_subnet_ids=settings.subnets
        )

    def _new_vpc(self, settings: Settings) -> ec2.IVpc:
        vpc = ec2.Vpc(
            self,
            "Vpc",
            ip_addresses=ec2.IpAddresses.cidr(settings.cidr),
            availability_zones=settings.zones or [Fn.select(zone, Fn.get_azs()) for zone in range(ZONES)],
            subnet_configuration=[ec2.SubnetConfiguration(name="Private", subnet_type=ec2.SubnetType.PRIVATE_ISOLATED)],
        )
        rejected = logs.LogGroup(self, "RejectedTraffic", retention=logs.RetentionDays.ONE_MONTH)
        vpc.add_flow_log(
            "FlowLog",
            destination=ec2.FlowLogDestination.to_cloud_watch_logs(rejected),
            traffic_type=ec2.FlowLogTrafficType.REJECT,
        )
        vpc.add_gateway_endpoint("s3", service=ec2.GatewayVpcEndpointAwsService.S3)
        group = ec2.SecurityGroup(self, "Endpoints", vpc=vpc, allow_all_outbound=False)
        group.add_ingress_rule(ec2.Peer.ipv4(settings.cidr), ec2.Port.HTTPS, "The VPC")
        for service in ENDPOINTS:
            vpc.add_interface_endpoint(
                service,
                service=ec2.InterfaceVpcEndpointAwsService(service),
                # Each zone of an endpoint is billed. Two survive the loss of one.
                subnets=ec2.SubnetSelection(subnets=vpc.isolated_subnets[:2]),
                security_groups=[group],
                open=False,
            )
        return vpc

    def _load_balancer(self, settings: Settings) -> elb.NetworkTargetGroup:
        group = self._security_group("Entrance")
        group.connections.allow_to(self.nodes, ec2.Port.tcp(CLIENT_PORT), "Load balancer")
        for cidr in settings.client_cidrs or [settings.cidr]:
            group.add_ingress_rule(ec2.Peer.ipv4(cidr), ec2.Port.tcp(CLIENT_PORT), "Clients")
        balancer = elb.NetworkLoadBalancer(
            self,
            "Balancer",
            vpc=self.vpc,
            vpc_subnets=ec2.SubnetSelection(subnets=self.subnets),
            security_groups=[group],
            # A zone has no target while its only node restarts.
            cross_zone_enabled=True,
        )
        # All services share this group. A listener would keep sending clients to the empty group of a stopped node.
        targets = elb.NetworkTargetGroup(
            self,
            "Targets",
            vpc=self.vpc,
            port=CLIENT_PORT,
            target_type=elb.TargetType.IP,
            deregistration_delay=Duration.minutes(1),
            # ECS replaces a task that fails this check. With /readyz, a lost majority would restart the survivors.
            health_check=elb.HealthCheck(
                path="/livez",
                # The path answers in plain HTTP, even with TLS.
                protocol=elb.Protocol.HTTP,
                interval=Duration.seconds(5),
                timeout=Duration.seconds(4),
                healthy_threshold_count=2,
                unhealthy_threshold_count=3,
            ),
        )
        balancer.add_listener("Clients", port=CLIENT_PORT, default_target_groups=[targets])
        self.namespace.create_service("Db", name="db", load_balancer=True).register_load_balancer("Alias", balancer)
        return targets
