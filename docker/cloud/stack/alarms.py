"""Alarms on the metrics that runtime/host_agent.py reports each minute."""

from aws_cdk import Aws, Duration
from aws_cdk import aws_cloudwatch as cloudwatch
from aws_cdk import aws_cloudwatch_actions as actions
from aws_cdk import aws_iam as iam
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sns_subscriptions as subscriptions
from constructs import Construct

from .settings import Settings

METRIC_NAMESPACE = "TranDB"
# The most shards of a stack that names no number: earlier releases have founded four.
UNNAMED_SHARDS_MAX = 4

# Metric, highest healthy value on any node, consecutive samples above it, and description.
LIMITS = [
    ("TransactionsInDoubt", 0, 2, "Transactions are in doubt for a minute: see `trandb cluster status`."),
    ("MemoryPercent", 80, 5, "A node's data is above 80 % of its limit: raise memory_gib, or delete keys."),
    ("DiskPercent", 80, 5, "A volume is above 80 %: raise volume_gib."),
    ("MembersDown", 0, 15, "A node is down for 15 minutes: see its log, and `journalctl -u ecs` on its host."),
    ("DivergedShards", 0, 2, "Replicas of a shard differ: see docs/operating/cluster.md."),
]


class Alarms(Construct):
    def __init__(self, scope: Construct, settings: Settings) -> None:
        super().__init__(scope, "Alarms")
        self._cluster = settings.name
        self.topic = sns.Topic(self, "Topic", enforce_ssl=True)
        self.topic.add_to_resource_policy(
            iam.PolicyStatement(
                principals=[iam.ServicePrincipal("cloudwatch.amazonaws.com")],
                actions=["sns:Publish"],
                resources=[self.topic.topic_arn],
                conditions={"StringEquals": {"aws:SourceAccount": Aws.ACCOUNT_ID}},
            )
        )
        if settings.alarm_email:
            self.topic.add_subscription(subscriptions.EmailSubscription(settings.alarm_email))

        for name, limit, samples, description in LIMITS:
            self._when_above(name, limit, samples, description)
        for group in ["members", *map(str, range(settings.shards or UNNAMED_SHARDS_MAX))]:
            description = (
                f"No node sees a leader of group {group}, which has lost its majority: see docs/operating/recovery.md."
            )
            metric = self._metric("HasLeader", 1, Group=group)
            is_optional = not settings.shards and group not in ("members", "0")
            self._when_absent(f"NoMajority-{group}", metric, 2, description, is_optional)
        description = (
            "No backup for a day, or the database is empty: see `journalctl -u trandb-backup` on the hosts of n1 to n3."
        )
        self._when_absent("NoBackup", self._metric("BackupStored", 60), 24, description)

    def _metric(self, name: str, minutes: int, **dimensions: str) -> cloudwatch.Metric:
        """Returns the maximum over all nodes."""
        return cloudwatch.Metric(
            namespace=METRIC_NAMESPACE,
            metric_name=name,
            dimensions_map={"Cluster": self._cluster, **dimensions},
            statistic="Maximum",
            period=Duration.minutes(minutes),
        )

    def _when_above(self, name: str, limit: int, periods: int, description: str) -> None:
        alarm = self._metric(name, 1).create_alarm(
            self,
            name,
            alarm_description=description,
            comparison_operator=cloudwatch.ComparisonOperator.GREATER_THAN_THRESHOLD,
            threshold=limit,
            evaluation_periods=periods,
        )
        self._notify(alarm)

    def _when_absent(
        self, name: str, metric: cloudwatch.Metric, periods: int, description: str, is_optional: bool = False
    ) -> None:
        """Adds an alarm for a metric that is 0. It also fires without reports, unless the metric is optional."""
        missing = cloudwatch.TreatMissingData
        alarm = metric.create_alarm(
            self,
            name,
            alarm_description=description,
            comparison_operator=cloudwatch.ComparisonOperator.LESS_THAN_THRESHOLD,
            threshold=1,
            evaluation_periods=periods,
            treat_missing_data=missing.NOT_BREACHING if is_optional else missing.BREACHING,
        )
        self._notify(alarm)

    def _notify(self, alarm: cloudwatch.Alarm) -> None:
        alarm.add_alarm_action(actions.SnsAction(self.topic))
        alarm.add_ok_action(actions.SnsAction(self.topic))
