# Each alert fires for a faulty series, not before its time, and not for a series that is just healthy.
rule_files: [alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="trandb-eu",instance="n1"}', values: '0x30'}
      - {series: 'up{job="trandb-eu",instance="n2"}', values: '1x30'}
      - {series: 'up{job="other"}', values: '0x30'}
    alert_rule_test:
      - {alertname: TranDBNodeDown, eval_time: 0m, exp_alerts: []}
      - alertname: TranDBNodeDown
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb-eu", instance: "n1"}
            exp_annotations:
              summary: "n1 does not respond to Prometheus."
              description: "Start the node again, or check its address, token and certificate."

  - interval: 1m
    input_series:
      - {series: 'up{namespace="gone",job="trandb-eu",instance="n1"}', values: '1 stale'}
      - {series: 'up{namespace="down",job="trandb-eu",instance="n1"}', values: '1 0x29'}
      - {series: 'up{namespace="well",job="trandb-eu",instance="n1"}', values: '1 stale'}
      - {series: 'up{namespace="well",job="trandb-eu",instance="n2"}', values: '1x30'}
      - {series: 'up{job="other"}', values: '1 stale'}
    alert_rule_test:
      - {alertname: TranDBAllNodesDown, eval_time: 2m, exp_alerts: []}
      - alertname: TranDBAllNodesDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: "gone", job: "trandb-eu"}
            exp_annotations: &all-nodes-down
              summary: "No node of trandb-eu responds to Prometheus."
              description: "Start the nodes. If the job has no targets, this alert ends after a day."
          - exp_labels: {severity: critical, namespace: "down", job: "trandb-eu"}
            exp_annotations: *all-nodes-down

  - interval: 1m
    input_series:
      - {series: 'up{job="trandb-eu",instance="n1"}', values: '1 stale'}
    alert_rule_test:
      - alertname: TranDBAllNodesDown
        eval_time: 23h59m
        exp_alerts:
          - exp_labels: {severity: critical, job: "trandb-eu"}
            exp_annotations: *all-nodes-down
      - {alertname: TranDBAllNodesDown, eval_time: 24h1m, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'trandb_cluster_members{namespace="a",job="trandb",instance="n1",state="silent"}', values: '1 0x29'}
      - {series: 'trandb_cluster_members{namespace="a",job="trandb",instance="n2",state="silent"}', values: '0x30'}
      - {series: 'trandb_cluster_members{namespace="a",job="trandb",instance="n1",state="dead"}', values: '0 1x29'}
      - {series: 'trandb_cluster_members{namespace="a",job="trandb",instance="n2",state="dead"}', values: '0x30'}
      - {series: 'trandb_cluster_members{job="trandb2",state="up"}', values: '3x30'}
    alert_rule_test:
      - {alertname: TranDBMemberDown, eval_time: 1m, exp_alerts: []}
      - alertname: TranDBMemberDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: "a", job: "trandb"}
            exp_annotations:
              summary: "The cluster has no contact with a member."
              description: "Find it with `trandb doctor`. Start it again, or remove it."

  - interval: 1m
    input_series:
      - {series: 'trandb_cluster_ready{job="trandb",instance="n1"}', values: '0x30'}
      - {series: 'trandb_cluster_ready{job="trandb",instance="n2"}', values: '1x30'}
    alert_rule_test:
      - {alertname: TranDBNodeNotReady, eval_time: 9m, exp_alerts: []}
      - alertname: TranDBNodeNotReady
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb", instance: "n1"}
            exp_annotations:
              summary: "n1 is not ready."
              description: "Its log names the cause."

  - interval: 1m
    input_series:
      - {series: 'trandb_group_has_leader{job="trandb",instance="n1",group="0"}', values: '0x30'}
      - {series: 'trandb_group_has_leader{job="trandb",instance="n2",group="0"}', values: '0x30'}
      - {series: 'trandb_group_has_leader{job="trandb",instance="n1",group="1"}', values: '0x30'}
      - {series: 'trandb_group_has_leader{job="trandb",instance="n2",group="1"}', values: '1x30'}
      - {series: 'trandb_group_has_leader{namespace="other",job="trandb",group="0"}', values: '1x30'}
    alert_rule_test:
      - {alertname: TranDBNoLeader, eval_time: 0m, exp_alerts: []}
      - alertname: TranDBNoLeader
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: "trandb", group: "0"}
            exp_annotations:
              summary: "Group 0 has no leader."
              description: "Start the missing nodes. If their data is lost, see docs/operating/recovery.md."

  - interval: 1m
    input_series:
      - {series: 'trandb_shard_reads_total{namespace="a",job="trandb",instance="n1",shard="0"}', values: '0x30'}
      - {series: 'trandb_shard_reads_total{namespace="a",job="trandb",instance="n1",shard="1"}', values: '0x30'}
      - {series: 'trandb_shard_keys{namespace="a",job="trandb",instance="n2",shard="1"}', values: '0x30'}
    alert_rule_test:
      - {alertname: TranDBShardMissing, eval_time: 0m, exp_alerts: []}
      - alertname: TranDBShardMissing
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: "a", job: "trandb", shard: "0"}
            exp_annotations:
              summary: "No responding node holds shard 0."
              description: "Start the missing nodes. If their data is lost, see docs/operating/recovery.md."

  - interval: 1m
    input_series:
      - {series: 'trandb_group_diverged{namespace="a",job="trandb",instance="n1",group="0"}', values: '1x30'}
      - {series: 'trandb_group_diverged{namespace="a",job="trandb",instance="n2",group="0"}', values: '0x30'}
      - {series: 'trandb_group_diverged{namespace="a",job="trandb",instance="n1",group="1"}', values: '0x30'}
      - {series: 'trandb_group_diverged{namespace="a",job="trandb",instance="n2",group="1"}', values: '0x30'}
    alert_rule_test:
      - {alertname: TranDBReplicasDiffer, eval_time: 0m, exp_alerts: []}
      - alertname: TranDBReplicasDiffer
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: "a", job: "trandb", group: "0"}
            exp_annotations:
              summary: "The replicas of shard 0 differ."
              description: "This is a defect. Report it with `trandb doctor --bundle`."

  - interval: 1m
    input_series:
      - {series: 'trandb_group_follower_lag_entries{namespace="a",job="trandb",instance="n1",group="0"}', values: '10001x30'}
      - {series: 'trandb_group_follower_lag_entries{namespace="a",job="trandb",instance="n2",group="0"}', values: '0x30'}
      - {series: 'trandb_group_lag_entries{namespace="a",job="trandb",instance="n1",group="1"}', values: '10000x30'}
      - {series: 'trandb_group_lag_entries{namespace="a",job="trandb",instance="n2",group="1"}', values: '0x30'}
      - {series: 'trandb_group_lag_entries{namespace="a",job="trandb",instance="n1",group="2"}', values: '10001x30'}
    alert_rule_test:
      - {alertname: TranDBReplicaLags, eval_time: 4m, exp_alerts: []}
      - alertname: TranDBReplicaLags
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: "a", job: "trandb", group: "0"}
            exp_annotations:
              summary: "A replica of group 0 is far behind."
              description: "Find its node with `trandb doctor`. Check its disk, CPU and network."
          - exp_labels: {severity: warning, namespace: "a", job: "trandb", group: "2"}
            exp_annotations:
              summary: "A replica of group 2 is far behind."
              description: "Find its node with `trandb doctor`. Check its disk, CPU and network."

  - interval: 1m
    input_series:
      - {series: 'trandb_group_epoch{namespace="a",job="trandb",instance="n1",group="0"}', values: '1 2x69'}
      - {series: 'trandb_group_epoch{namespace="a",job="trandb",instance="n2",group="0"}', values: '1x70'}
      - {series: 'trandb_group_epoch{namespace="a",job="trandb",instance="n1",group="1"}', values: '2x70'}
      - {series: 'trandb_group_epoch{namespace="a",job="trandb",instance="n2",group="1"}', values: '1 2x69'}
    alert_rule_test:
      - {alertname: TranDBShardRecovered, eval_time: 0m, exp_alerts: []}
      - alertname: TranDBShardRecovered
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: "a", job: "trandb", group: "0"}
            exp_annotations: &recovered
              summary: "Group 0 was recovered and may have lost writes."
              description: "See docs/operating/recovery.md for the consequences."
      - alertname: TranDBShardRecovered
        eval_time: 59m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: "a", job: "trandb", group: "0"}
            exp_annotations: *recovered
      - {alertname: TranDBShardRecovered, eval_time: 61m, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'trandb_shard_transactions_in_doubt{namespace="a",job="trandb",instance="n1",shard="0"}', values: '1x30'}
      - {series: 'trandb_shard_transactions_in_doubt{namespace="a",job="trandb",instance="n2",shard="0"}', values: '0x30'}
      - {series: 'trandb_shard_transactions_in_doubt{namespace="a",job="trandb",instance="n1",shard="1"}', values: '1 0x29'}
      - {series: 'trandb_shard_transactions_in_doubt{namespace="a",job="trandb",instance="n2",shard="1"}', values: '0x30'}
    alert_rule_test:
      - {alertname: TranDBTransactionsInDoubt, eval_time: 0m, exp_alerts: []}
      - alertname: TranDBTransactionsInDoubt
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: "a", job: "trandb", shard: "0"}
            exp_annotations:
              summary: "Undecided transactions lock keys of shard 0."
              description: "Restore the shard that they wait for. `trandb doctor` names it."

  - interval: 1m
    input_series:
      - {series: 'trandb_requests_total{namespace="a",job="trandb",instance="n1",route="/keys/{key}",status="503",error="overloaded"}', values: '0+9x30'}
      - {series: 'trandb_requests_total{namespace="a",job="trandb",instance="n1",route="/keys/{key}",status="404",error="key_not_found"}', values: '0+9x30'}
      - {series: 'trandb_requests_total{namespace="a",job="trandb",instance="n1",route="/readyz",status="503",error="not_ready"}', values: '0+9x30'}
      - {series: 'trandb_requests_total{namespace="a",job="trandb",instance="n1",route="/transactions",status="503",error="lock_timeout"}', values: '0 9x29'}
      - {series: 'trandb_requests_total{namespace="a",job="trandb",instance="n1",route="/transactions",status="507",error="memory_full"}', values: '0+9x30'}
    alert_rule_test:
      - {alertname: TranDBRequestsFail, eval_time: 5m, exp_alerts: []}
      - alertname: TranDBRequestsFail
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: "a", job: "trandb", error: "overloaded"}
            exp_annotations:
              summary: "Requests fail with overloaded."
              description: "Run `trandb doctor`. docs/reference/api.md explains the error."
          - exp_labels: {severity: critical, namespace: "a", job: "trandb", error: "memory_full"}
            exp_annotations:
              summary: "Requests fail with memory_full."
              description: "Run `trandb doctor`. docs/reference/api.md explains the error."

  - interval: 1m
    input_series:
      - {series: 'trandb_stored_bytes{job="trandb",instance="n1"}', values: '91x30'}
      - {series: 'trandb_stored_bytes{job="trandb",instance="n2"}', values: '90x30'}
      - {series: 'trandb_stored_max_bytes{job="trandb",instance="n1"}', values: '100x30'}
      - {series: 'trandb_stored_max_bytes{job="trandb",instance="n2"}', values: '100x30'}
    alert_rule_test:
      - {alertname: TranDBMemoryNearlyFull, eval_time: 4m, exp_alerts: []}
      - alertname: TranDBMemoryNearlyFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb", instance: "n1"}
            exp_annotations:
              summary: "The data of n1 exceeds 90 % of its memory limit."
              description: "Writes fail at the limit. Delete keys, or raise --memory-limit."

  - interval: 1m
    input_series:
      - {series: 'trandb_memory_used_bytes{job="trandb",instance="n1"}', values: '86x30'}
      - {series: 'trandb_memory_used_bytes{job="trandb",instance="n2"}', values: '85x30'}
      - {series: 'trandb_memory_ceiling_bytes{job="trandb",instance="n1"}', values: '100x30'}
      - {series: 'trandb_memory_ceiling_bytes{job="trandb",instance="n2"}', values: '100x30'}
    alert_rule_test:
      - {alertname: TranDBMemoryNearCeiling, eval_time: 0m, exp_alerts: []}
      - alertname: TranDBMemoryNearCeiling
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb", instance: "n1"}
            exp_annotations:
              summary: "n1 takes more than 85 % of its memory ceiling."
              description: "Run `trandb doctor` to see what takes the memory. Reduce that use, or give the server more memory."

  - interval: 1m
    input_series:
      - {series: 'trandb_outcomes_bytes{job="trandb",instance="n1"}', values: '91x30'}
      - {series: 'trandb_outcomes_bytes{job="trandb",instance="n2"}', values: '90x30'}
      - {series: 'trandb_outcomes_max_bytes{job="trandb",instance="n1"}', values: '100x30'}
      - {series: 'trandb_outcomes_max_bytes{job="trandb",instance="n2"}', values: '100x30'}
    alert_rule_test:
      - {alertname: TranDBOutcomesNearlyFull, eval_time: 0m, exp_alerts: []}
      - alertname: TranDBOutcomesNearlyFull
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb", instance: "n1"}
            exp_annotations:
              summary: "The outcomes of n1 exceed 90 % of their budget."
              description: "Writes with an id fail when it is full. Acknowledge outcomes, or raise --memory-limit."

  - interval: 1m
    input_series:
      - {series: 'trandb_open_snapshots_bytes{job="trandb",instance="n1"}', values: '91x30'}
      - {series: 'trandb_open_snapshots_max_bytes{job="trandb",instance="n1"}', values: '100x30'}
      - {series: 'trandb_shard_open_snapshots{job="trandb",instance="n2",shard="0"}', values: '922x30'}
      - {series: 'trandb_shard_open_snapshots{job="trandb",instance="n3",shard="0"}', values: '921x30'}
    alert_rule_test:
      - {alertname: TranDBSnapshotsNearlyFull, eval_time: 0m, exp_alerts: []}
      - alertname: TranDBSnapshotsNearlyFull
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb", instance: "n1"}
            exp_annotations:
              summary: "The open snapshots at n1 exceed 90 % of their limit."
              description: "Exports and initial watches fail at the limit. Find unused ones with `trandb snapshot list`."
          - exp_labels: {severity: warning, job: "trandb", instance: "n2"}
            exp_annotations:
              summary: "The open snapshots at n2 exceed 90 % of their limit."
              description: "Exports and initial watches fail at the limit. Find unused ones with `trandb snapshot list`."

  - interval: 1m
    input_series:
      - {series: 'trandb_old_values_bytes{job="trandb",instance="n1"}', values: '91x30'}
      - {series: 'trandb_old_values_bytes{job="trandb",instance="n2"}', values: '90x30'}
      - {series: 'trandb_old_values_max_bytes{job="trandb",instance="n1"}', values: '100x30'}
      - {series: 'trandb_old_values_max_bytes{job="trandb",instance="n2"}', values: '100x30'}
    alert_rule_test:
      - {alertname: TranDBOldValuesNearlyFull, eval_time: 0m, exp_alerts: []}
      - alertname: TranDBOldValuesNearlyFull
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb", instance: "n1"}
            exp_annotations:
              summary: "The old values of snapshots at n1 exceed 90 % of their budget."
              description: "The oldest snapshot is lost when it is full. Find unused ones with `trandb snapshot list`."

  - interval: 1m
    input_series:
      - {series: 'trandb_in_flight_bytes{job="trandb",instance="n1"}', values: '91x30'}
      - {series: 'trandb_in_flight_bytes{job="trandb",instance="n2"}', values: '90x30'}
      - {series: 'trandb_in_flight_max_bytes{job="trandb",instance="n1"}', values: '100x30'}
      - {series: 'trandb_in_flight_max_bytes{job="trandb",instance="n2"}', values: '100x30'}
    alert_rule_test:
      - {alertname: TranDBInFlightNearlyFull, eval_time: 4m, exp_alerts: []}
      - alertname: TranDBInFlightNearlyFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb", instance: "n1"}
            exp_annotations:
              summary: "The bodies in flight at n1 exceed 90 % of their budget."
              description: "Requests fail when it is full. Look for slow clients, or raise --in-flight-limit."

  - interval: 1m
    input_series:
      - {series: 'trandb_cluster_resharding_stalled{job="trandb",instance="n1"}', values: '1x30'}
      - {series: 'trandb_cluster_resharding_stalled{job="trandb",instance="n2"}', values: '0x30'}
      - {series: 'trandb_cluster_resharding_stalled{job="trandb-eu",instance="n1"}', values: '0x30'}
    alert_rule_test:
      - {alertname: TranDBReshardingStalled, eval_time: 1m, exp_alerts: []}
      - alertname: TranDBReshardingStalled
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb"}
            exp_annotations:
              summary: "The resharding of trandb stands still."
              description: "Run `trandb cluster status`. It names the cause, and the command that helps."

  - interval: 1m
    input_series:
      - {series: 'trandb_disk_free_bytes{job="trandb",instance="n1"}', values: '9x30'}
      - {series: 'trandb_disk_free_bytes{job="trandb",instance="n2"}', values: '10x30'}
      - {series: 'trandb_disk_size_bytes{job="trandb",instance="n1"}', values: '100x30'}
      - {series: 'trandb_disk_size_bytes{job="trandb",instance="n2"}', values: '100x30'}
    alert_rule_test:
      - {alertname: TranDBDiskNearlyFull, eval_time: 4m, exp_alerts: []}
      - alertname: TranDBDiskNearlyFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb", instance: "n1"}
            exp_annotations:
              summary: "The disk of n1 is more than 90 % full."
              description: "Writes fail on a full disk. Free space, or enlarge it."

  - interval: 1m
    input_series:
      - {series: 'trandb_disk_full{job="trandb",instance="n1"}', values: '1x30'}
      - {series: 'trandb_disk_full{job="trandb",instance="n2"}', values: '0x30'}
    alert_rule_test:
      - {alertname: TranDBDiskFull, eval_time: 0m, exp_alerts: []}
      - alertname: TranDBDiskFull
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: "trandb", instance: "n1"}
            exp_annotations:
              summary: "The disk of n1 is full, and its shards refuse values."
              description: "Delete keys, free space, or enlarge the disk."

  - interval: 1m
    input_series:
      - {series: 'trandb_disk_stalled{job="trandb",instance="n1"}', values: '1x30'}
      - {series: 'trandb_disk_stalled{job="trandb",instance="n2"}', values: '0x30'}
    alert_rule_test:
      - {alertname: TranDBDiskStalled, eval_time: 0m, exp_alerts: []}
      - alertname: TranDBDiskStalled
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: "trandb", instance: "n1"}
            exp_annotations:
              summary: "The disk of n1 does not respond."
              description: "Check the disk, or replace the node."

  - interval: 1m
    input_series:
      - {series: 'trandb_backup_last_success_timestamp_seconds{namespace="a",job="trandb",instance="n1"}', values: '600x15'}
      - {series: 'trandb_backup_interval_seconds{namespace="a",job="trandb",instance="n1"}', values: '600x15'}
      - {series: 'trandb_backup_last_success_timestamp_seconds{namespace="a",job="trandb",instance="n2"}', values: '0x60'}
      - {series: 'trandb_backup_interval_seconds{namespace="a",job="trandb",instance="n2"}', values: '0x60'}
      - {series: 'trandb_shard_keys{namespace="a",job="trandb",instance="n2"}', values: '1x60'}
      - {series: 'trandb_backup_last_success_timestamp_seconds{job="trandb-other-node",instance="n1"}', values: '0x60'}
      - {series: 'trandb_backup_interval_seconds{job="trandb-other-node",instance="n1"}', values: '600x60'}
      - {series: 'trandb_backup_last_success_timestamp_seconds{job="trandb-other-node",instance="n2"}', values: '0+60x60'}
      - {series: 'trandb_backup_interval_seconds{job="trandb-other-node",instance="n2"}', values: '600x60'}
      - {series: 'trandb_shard_keys{job="trandb-other-node",instance="n1"}', values: '1x60'}
      - {series: 'trandb_backup_last_success_timestamp_seconds{job="trandb-off",instance="n1"}', values: '0x60'}
      - {series: 'trandb_backup_interval_seconds{job="trandb-off",instance="n1"}', values: '0x60'}
      - {series: 'trandb_shard_keys{job="trandb-off",instance="n1"}', values: '1x60'}
      - {series: 'trandb_backup_last_success_timestamp_seconds{job="trandb-empty",instance="n1"}', values: '0x60'}
      - {series: 'trandb_backup_interval_seconds{job="trandb-empty",instance="n1"}', values: '600x60'}
      - {series: 'trandb_shard_keys{job="trandb-empty",instance="n1"}', values: '0x60'}
    alert_rule_test:
      - {alertname: TranDBBackupOverdue, eval_time: 40m, exp_alerts: []}
      - alertname: TranDBBackupOverdue
        eval_time: 41m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: "a", job: "trandb"}
            exp_annotations:
              summary: "trandb has no backup of the last two intervals."
              description: "The log of the node with --backup-dir names the cause, and so does `trandb doctor`."

  - interval: 1m
    input_series:
      - {series: 'trandb_backup_followed_timestamp_seconds{job="trandb",instance="n1"}', values: '0+60x10 600x20'}
      - {series: 'trandb_backup_followed_timestamp_seconds{job="trandb",instance="n2"}', values: '0x30'}
    alert_rule_test:
      - {alertname: TranDBChangesNotSaved, eval_time: 13m, exp_alerts: []}
      - alertname: TranDBChangesNotSaved
        eval_time: 14m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb"}
            exp_annotations:
              summary: "trandb has changes that are not saved for a restore."
              description: "The log of the continuous backup names the cause. After ten minutes the backups have a gap."

  - interval: 1m
    input_series:
      - {series: 'trandb_backup_followed_timestamp_seconds{job="trandb",instance="n1"}', values: '3600x10'}
    alert_rule_test:
      - alertname: TranDBChangesNotSaved
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb"}
            exp_annotations:
              summary: "trandb has changes that are not saved for a restore."
              description: "The log of the continuous backup names the cause. After ten minutes the backups have a gap."

  - interval: 1m
    input_series:
      - {series: 'trandb_connections{job="trandb",instance="n1"}', values: '91x30'}
      - {series: 'trandb_connections{job="trandb",instance="n2"}', values: '90x30'}
      - {series: 'trandb_connections_max{job="trandb",instance="n1"}', values: '100x30'}
      - {series: 'trandb_connections_max{job="trandb",instance="n2"}', values: '100x30'}
    alert_rule_test:
      - {alertname: TranDBConnectionsNearlyFull, eval_time: 4m, exp_alerts: []}
      - alertname: TranDBConnectionsNearlyFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb", instance: "n1"}
            exp_annotations:
              summary: "n1 uses more than 90 % of its connections."
              description: "Make clients reuse their connections, or raise --connections-max."

  - interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="trandb-eu",instance="n1"}', values: '1 2 3 4x27'}
      - {series: 'process_start_time_seconds{job="trandb-eu",instance="n2"}', values: '1 2 3x28'}
      - {series: 'process_start_time_seconds{job="other"}', values: '1 2 3 4x27'}
    alert_rule_test:
      - {alertname: TranDBNodeRestarts, eval_time: 2m, exp_alerts: []}
      - alertname: TranDBNodeRestarts
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb-eu", instance: "n1"}
            exp_annotations: &restarts
              summary: "n1 restarts repeatedly."
              description: "Read its log. Check with `trandb doctor` that its memory limit fits its container."
      - alertname: TranDBNodeRestarts
        eval_time: 29m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb-eu", instance: "n1"}
            exp_annotations: *restarts
      - {alertname: TranDBNodeRestarts, eval_time: 31m, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'trandb_tls_certificate_expiry_timestamp_seconds{job="trandb",instance="n1",listener="peer"}', values: '1200000x30'}
      - {series: 'trandb_tls_certificate_expiry_timestamp_seconds{job="trandb",instance="n2",listener="peer"}', values: '1220000x30'}
    alert_rule_test:
      - {alertname: TranDBCertificateExpiring, eval_time: 4m, exp_alerts: []}
      - alertname: TranDBCertificateExpiring
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb", instance: "n1", listener: "peer"}
            exp_annotations:
              summary: "The peer certificate of n1 has less than 14 days left."
              description: "Replace the files of the certificate and its key. The server reloads them."

  - interval: 1m
    input_series:
      - {series: 'trandb_tls_certificate_expiry_timestamp_seconds{job="trandb",instance="n1",listener="client"}', values: '86000x30'}
      - {series: 'trandb_tls_certificate_expiry_timestamp_seconds{job="trandb",instance="n2",listener="client"}', values: '90000x30'}
    alert_rule_test:
      - {alertname: TranDBCertificateLastDay, eval_time: 4m, exp_alerts: []}
      - alertname: TranDBCertificateLastDay
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: "trandb", instance: "n1", listener: "client"}
            exp_annotations:
              summary: "The client certificate of n1 has expired, or will within a day."
              description: "Replace the files of the certificate and its key. The server reloads them."

  - interval: 1m
    input_series:
      - {series: 'trandb_reload_failing{job="trandb",instance="n1",setting="tokens"}', values: '1x30'}
      - {series: 'trandb_reload_failing{job="trandb",instance="n2",setting="tokens"}', values: '0x30'}
    alert_rule_test:
      - {alertname: TranDBReloadFails, eval_time: 4m, exp_alerts: []}
      - alertname: TranDBReloadFails
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: "trandb", instance: "n1", setting: "tokens"}
            exp_annotations:
              summary: "The tokens files of n1 are invalid."
              description: "Their previous content is in use. Repair them, or the next start fails."
