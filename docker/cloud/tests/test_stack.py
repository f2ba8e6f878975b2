"""Properties of the synthesized template."""

import json
import os
import re
from itertools import pairwise
from pathlib import Path

import cfnlint.api
import pytest
import yaml
from aws_cdk.assertions import Match
from cdk_nag import AwsSolutionsChecks

from runtime.drain import hook as drain
from runtime.host_agent import ATTACH_ATTEMPTS, ATTACH_DELAY_SECONDS
from stack.settings import Settings

from .template import IMAGE, SECURE, Synthesized, synthesize, text

NODES = ["n1", "n2", "n3"]
SNAPSHOT = Path(__file__).with_name("snapshot")

# The accepted findings of cdk-nag: patterns of the rule and of the construct's path, and the reason.
SUPPRESSIONS = [
    ("AS3", "Host/Group", "A replaced host needs no operator. A node that stays down raises MembersDown."),
    ("ECS2", "Task", "The variables hold names and paths. Secrets are files."),
    ("ECS4", "Cluster", "Each host runs one task, and reports the metrics that the alarms need."),
    ("ELB2", "Balancer", "A network load balancer logs only TLS listeners. This one passes TCP through."),
    ("S1", "Backups", "Access logs need a second bucket. Audits belong to the account's CloudTrail."),
    (r"IAM5\[Resource::\*", "ExecutionRole", "ecr:GetAuthorizationToken has no resources."),
    (r"IAM5\[Resource::\*", "Rollout/Role", "Both actions only read, and have no resources."),
    (r"IAM5\[Resource::\*", "Drain/Role", "The ids of hosts and tasks change. A condition names their cluster."),
    (r"IAM5.*:autoScalingGroup:\*", "Drain/Role", "The groups depend on the function. A condition names their tag."),
    (r"IAM5\[Resource::\*", "Host/Role", "The agents' own connections, and metrics in one namespace."),
    (r"IAM5.*:instance/\*", "(Host|Rollout)/Role", "The ids of instances change. A condition names their tag."),
    (r"IAM5.*Backups\w+\.Arn>/(trandb-)?\*", "Host/Role", "Each backup has a new name. Hosts delete no version."),
]


@pytest.fixture
def default():
    return synthesize()


@pytest.fixture(scope="module")
def custom():
    settings = Settings(
        **SECURE,
        nodes=4,
        shards=4,
        cpus=64,
        memory_gib=512,
        volume_gib=1536,
        environment={"TRANDB_OTLP_ENDPOINT": "http://collector.internal:4318"},
        image=IMAGE,
        architecture="arm64",
        alarm_email="ops@example.com",
        vpc="vpc-0123abcd",
        subnets=["subnet-0000000a", "subnet-0000000b", "subnet-0000000c"],
        zones=["eu-west-1a", "eu-west-1b", "eu-west-1c"],
        client_cidrs=["10.1.0.0/16"],
    )
    return Synthesized(settings)


def test_template_matches_snapshot(default):
    # The hashes of assets change with each change of the sources.
    template = json.loads(re.sub(r"[0-9a-f]{64}", "HASH", json.dumps(default.json)))
    parts = {"stack": template}
    for id in list(template["Resources"]):
        if part := re.match(r"n\d|NetworkVpc|Network|Alarms|Drain", id):
            parts.setdefault(part[0], {})[id] = template["Resources"].pop(id)
    if os.environ.get("UPDATE_SNAPSHOT"):
        for name, part in parts.items():
            (SNAPSHOT / f"{name}.yaml").write_text(
                yaml.dump(part, Dumper=BlockDumper, default_flow_style=None, width=120)
            )
    remedy = "run `UPDATE_SNAPSHOT=1 just cloud-test` and review the diff: a new logical id replaces a resource"
    assert parts == {path.stem: yaml.safe_load(path.read_text()) for path in SNAPSHOT.iterdir()}, remedy


class BlockDumper(yaml.SafeDumper):
    def represent_scalar(self, tag, value, style=None):
        return super().represent_scalar(tag, value, "|" if "\n" in value else style)


def test_cfn_lint_passes(default, custom):
    # W3005: the CDK states a dependency that a reference implies. W3010: the settings name zones.
    for template in (default, custom):
        config = cfnlint.api.ManualArgs(regions=["eu-west-1"], ignore_checks=["W3005", "W3010"])
        assert cfnlint.api.lint(json.dumps(template.json), config=config) == []


def test_cdk_nag_findings_are_argued(default, custom):
    rotation = ("SMG4", "(AdminToken|PeerSecret)", "A rotation would lock out the clients, or split the cluster.")
    for template, suppressions in ((default, [*SUPPRESSIONS, rotation]), (custom, SUPPRESSIONS)):
        violations = AwsSolutionsChecks().validate_scope(template.stack).violations
        findings = {f"{rule.rule_name} {at.construct_path}" for rule in violations for at in rule.violating_resources}
        for rule, path, _ in suppressions:
            accepted = {found for found in findings if re.match(rf"AwsSolutions-{rule}\]? .*/{path}(/|$)", found)}
            assert accepted, f"the suppression of {rule} at {path} is unused"
            findings -= accepted
        assert not findings


def test_identity_never_runs_twice(default):
    deployment = {"MinimumHealthyPercent": 0, "MaximumPercent": 100}
    default.assertions.resource_properties_count_is(
        "AWS::ECS::Service", {"DesiredCount": 1, "DeploymentConfiguration": deployment}, 3
    )
    default.assertions.resource_properties_count_is("AWS::AutoScaling::AutoScalingGroup", {"MaxSize": "1"}, 3)


@pytest.mark.parametrize(("zone", "node"), list(enumerate(NODES)))
def test_task_host_and_volume_belong_together(default, zone, node):
    service = default.one("ECS::Service", node)
    (subnet,) = service["NetworkConfiguration"]["AwsvpcConfiguration"]["Subnets"]
    assert default.one("AutoScalingGroup", node)["VPCZoneIdentifier"] == [subnet]
    for resource in (default.one("Subnet", text(subnet)), default.one("Volume", node)):
        assert text(resource["AvailabilityZone"]) == f"zone-{zone}"
    assert service["PlacementConstraints"][0]["Expression"] == f"attribute:trandb.node == {node}"
    assert json.dumps({"trandb.node": node}) in default.host_files(node)["/etc/ecs/ecs.config"]
    assert default.agent_config(node)["volume"] == default.id("Volume", node)


def test_nodes_change_one_at_a_time(default):
    steps = [
        default.id(kind, node) for node in NODES for kind in ("AutoScalingGroup", "Registered", "ECS::Service", "Ready")
    ]
    for before, after in pairwise([default.id("Fixed"), default.id("Listener"), default.id("Members"), *steps]):
        assert before in default.resources[after]["DependsOn"]
    for node in NODES:
        ready = default.one("Ready", node)
        assert text(ready["Task"]) == default.id("TaskDefinition", node)
        assert text(ready["HostVersion"]) == default.id("LaunchTemplate", node)
        assert "Update" in ready["WaitOn"]


def test_hosts_drain_before_they_end(default: Synthesized) -> None:
    rule = default.one("Events::Rule")
    assert text(rule["Targets"][0]["Arn"]) == default.id("Function", "Drain")
    for node in NODES:
        (hook,) = default.one("AutoScalingGroup", node)["LifecycleHookSpecificationList"]
        assert hook["LifecycleTransition"] == "autoscaling:EC2_INSTANCE_TERMINATING"
        assert [hook["LifecycleHookName"]] == rule["EventPattern"]["detail"]["LifecycleHookName"]
        (container,) = default.one("TaskDefinition", node)["ContainerDefinitions"]
        attributes = {pair["Key"]: pair["Value"] for pair in default.one("TargetGroup")["TargetGroupAttributes"]}
        stop = int(attributes["deregistration_delay.timeout_seconds"]) + container["StopTimeout"]
        assert stop < drain.STOP_SECONDS < hook["HeartbeatTimeout"] < ATTACH_ATTEMPTS * ATTACH_DELAY_SECONDS
    # The function exists before the first host, and after the last.
    assert {default.id("Events::Rule"), default.id("Permission")} <= {*default.resources["Members"]["DependsOn"]}


def test_new_ami_replaces_no_host(default: Synthesized) -> None:
    for template in default.all("LaunchTemplate"):
        assert template["LaunchTemplateData"]["ImageId"] == {"Ref": default.id("Ami")}


def test_large_nodes_get_time_to_load(custom: Synthesized) -> None:
    waits = [*sorted(custom.ids("Loading", "n1")), custom.id("Ready", "n1")]
    for before, after in pairwise([custom.id("ECS::Service", "n1"), *waits]):
        assert before in custom.resources[after]["DependsOn"]
        assert custom.resources[after]["Properties"] == custom.one("Ready", "n1")
    assert custom.one("ECS::Service", "n1")["HealthCheckGracePeriodSeconds"] == len(waits) * 14 * 60 == 70 * 60
    assert {"Throughput": 1000, "Iops": 4000}.items() <= custom.one("Volume", "n1").items()


def test_nodes_reach_only_their_collector(default: Synthesized, custom: Synthesized) -> None:
    assert "SecurityGroupEgress" not in default.one("SecurityGroup", "NetworkNodes")
    (rule,) = custom.one("SecurityGroup", "NetworkNodes")["SecurityGroupEgress"]
    assert (rule["FromPort"], rule["ToPort"]) == (4318, 4318)


def test_regions_are_checked_first(custom: Synthesized) -> None:
    assert custom.one("Region")["Regions"] == {"secret": "eu-west-1"}
    assert custom.id("Region") in custom.resources[custom.id("Listener")]["DependsOn"]
    assert Settings(image=IMAGE).required_regions == {"image": "eu-west-1"}


def test_health_is_liveness(default):
    default.assertions.has_resource_properties(
        "AWS::ElasticLoadBalancingV2::TargetGroup", {"HealthCheckPath": "/livez"}
    )


def test_data_is_encrypted_and_retained(default):
    kept = {"DeletionPolicy": "RetainExceptOnCreate", "UpdateReplacePolicy": "Retain"}
    default.assertions.all_resources("AWS::EC2::Volume", kept | {"Properties": {"Encrypted": True}})
    default.assertions.all_resources("AWS::S3::Bucket", kept | {"Properties": {"BucketEncryption": Match.any_value()}})


def test_logs_expire_but_no_current_backup_does(default):
    assert all("/etc/systemd/system/trandb-backup.timer" in default.host_files(node) for node in NODES)
    (rule,) = default.one("Bucket")["LifecycleConfiguration"]["Rules"]
    assert not {"ExpirationInDays", "ExpirationDate"} & rule.keys()
    default.assertions.all_resources_properties("AWS::Logs::LogGroup", {"RetentionInDays": 30})


def test_nothing_is_public(default):
    for kind in ("InternetGateway", "NatGateway", "EIP"):
        default.assertions.resource_count_is(f"AWS::EC2::{kind}", 0)
    default.assertions.all_resources_properties("AWS::ElasticLoadBalancingV2::LoadBalancer", {"Scheme": "internal"})
    private = {"LaunchTemplateData": {"NetworkInterfaces": [{"AssociatePublicIpAddress": False}]}}
    default.assertions.all_resources_properties("AWS::EC2::LaunchTemplate", private)


def test_only_nodes_reach_peer_port(default):
    nodes, hosts, entrance = (default.id("SecurityGroup", f"Network{name}") for name in ("Nodes", "Hosts", "Entrance"))
    rules = [rule for rule in default.all("SecurityGroupIngress") if text(rule["GroupId"]) == nodes]
    sources = {(text(rule["SourceSecurityGroupId"]), rule["ToPort"]) for rule in rules}
    assert sources == {(nodes, 8081), (nodes, 8080), (hosts, 8080), (entrance, 8080)}
    assert "SecurityGroupIngress" not in default.one("SecurityGroup", nodes)


def test_roles_have_least_privilege(default):
    default.assertions.all_resources_properties("AWS::IAM::Role", {"ManagedPolicyArns": Match.absent()})
    assert default.id("Role", "SharedTaskRole") not in json.dumps(default.all("IAM::Policy"))
    host = json.dumps(default.one("Role", "n1"))
    assert [volume for volume in default.ids("Volume") if volume in host] == [default.id("Volume", "n1")]
    assert re.findall(r"\w+:(?:Delete|Detach)\w*|secretsmanager:(?!GetSecretValue)", host) == ["s3:DeleteObject"]
    assert all(secret in host for secret in default.ids("Secret"))


def test_existing_network_is_reused(custom):
    assert not custom.ids("VPC") + custom.ids("VPCEndpoint")
    assert custom.one("AutoScalingGroup", "n4")["VPCZoneIdentifier"] == ["subnet-0000000a"]
    assert [rule["CidrIp"] for rule in custom.one("SecurityGroup", "NetworkEntrance")["SecurityGroupIngress"]] == [
        "10.1.0.0/16"
    ]


@pytest.mark.parametrize(
    ("metric", "count", "comparison", "threshold", "minutes"),
    [
        ("HasLeader", 5, "LessThan", 1, 2),
        ("TransactionsInDoubt", 1, "GreaterThan", 0, 2),
        ("MemoryPercent", 1, "GreaterThan", 80, 5),
        ("DiskPercent", 1, "GreaterThan", 80, 5),
        ("BackupStored", 1, "LessThan", 1, 24 * 60),
    ],
)
def test_alarms_reach_the_address(custom, metric, count, comparison, threshold, minutes):
    alarms = [alarm for alarm in custom.all("Alarm") if alarm["MetricName"] == metric]
    assert len(alarms) == count
    for alarm in alarms:
        assert (alarm["ComparisonOperator"], alarm["Threshold"]) == (f"{comparison}Threshold", threshold)
        assert alarm["Period"] * alarm["EvaluationPeriods"] == minutes * 60
        assert (alarm.get("TreatMissingData") == "breaching") == (comparison == "LessThan")
        assert alarm["AlarmActions"] == [custom.one("Subscription")["TopicArn"]]
