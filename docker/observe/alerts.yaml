# Alert rules for Prometheus. Tests: promtool test rules alerts.test.yaml
# A job is one database. On Kubernetes, jobs of the same name may be in several namespaces.
groups:
  - name: trandb
    rules:
      - alert: TranDBNodeDown
        expr: up{job=~"trandb.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond to Prometheus."
          description: "Start the node again, or check its address, token and certificate."

      # Without pods a job has no targets, and `up` has no series.
      - alert: TranDBAllNodesDown
        expr: >-
          max by (namespace, job) (max_over_time(up{job=~"trandb.*"}[1d]))
          unless max by (namespace, job) (up{job=~"trandb.*"} == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} responds to Prometheus."
          description: "Start the nodes. If the job has no targets, this alert ends after a day."

      - alert: TranDBMemberDown
        expr: max by (namespace, job) (sum without (state) (trandb_cluster_members{state!="up"})) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has no contact with a member."
          description: "Find it with `trandb doctor`. Start it again, or remove it."

      - alert: TranDBNodeNotReady
        expr: trandb_cluster_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready."
          description: "Its log names the cause."

      - alert: TranDBNoLeader
        expr: max by (namespace, job, group) (trandb_group_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} has no leader."
          description: "Start the missing nodes. If their data is lost, see docs/operating/recovery.md."

      - alert: TranDBShardMissing
        expr: count by (namespace, job, shard) (trandb_shard_reads_total) unless count by (namespace, job, shard) (trandb_shard_keys)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No responding node holds shard {{ $labels.shard }}."
          description: "Start the missing nodes. If their data is lost, see docs/operating/recovery.md."

      - alert: TranDBReplicasDiffer
        expr: max by (namespace, job, group) (trandb_group_diverged) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The replicas of shard {{ $labels.group }} differ."
          description: "This is a defect. Report it with `trandb doctor --bundle`."

      - alert: TranDBReplicaLags
        expr: max by (namespace, job, group) (trandb_group_lag_entries > 10000 or trandb_group_follower_lag_entries > 10000)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A replica of group {{ $labels.group }} is far behind."
          description: "Find its node with `trandb doctor`. Check its disk, CPU and network."

      - alert: TranDBShardRecovered
        expr: max by (namespace, job, group) (trandb_group_epoch) > max by (namespace, job, group) (min_over_time(trandb_group_epoch[1h]))
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} was recovered and may have lost writes."
          description: "See docs/operating/recovery.md for the consequences."

      - alert: TranDBTransactionsInDoubt
        expr: max by (namespace, job, shard) (trandb_shard_transactions_in_doubt) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Undecided transactions lock keys of shard {{ $labels.shard }}."
          description: "Restore the shard that they wait for. `trandb doctor` names it."

      - alert: TranDBRequestsFail
        expr: sum by (namespace, job, error) (rate(trandb_requests_total{status=~"5..", route=~"/(keys|transactions).*"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Requests fail with {{ $labels.error }}."
          description: "Run `trandb doctor`. docs/reference/api.md explains the error."

      - alert: TranDBMemoryNearlyFull
        expr: trandb_stored_bytes / trandb_stored_max_bytes > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The data of {{ $labels.instance }} exceeds 90 % of its memory limit."
          description: "Writes fail at the limit. Delete keys, or raise --memory-limit."

      - alert: TranDBMemoryNearCeiling
        expr: trandb_memory_used_bytes / trandb_memory_ceiling_bytes > 0.85
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes more than 85 % of its memory ceiling."
          description: "Run `trandb doctor` to see what takes the memory. Reduce that use, or give the server more memory."

      - alert: TranDBOutcomesNearlyFull
        expr: trandb_outcomes_bytes / trandb_outcomes_max_bytes > 0.9
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The outcomes of {{ $labels.instance }} exceed 90 % of their budget."
          description: "Writes with an id fail when it is full. Acknowledge outcomes, or raise --memory-limit."

      - alert: TranDBSnapshotsNearlyFull
        expr: >-
          trandb_open_snapshots_bytes / trandb_open_snapshots_max_bytes > 0.9
          or max without (shard) (trandb_shard_open_snapshots) / 1024 > 0.9
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The open snapshots at {{ $labels.instance }} exceed 90 % of their limit."
          description: "Exports and initial watches fail at the limit. Find unused ones with `trandb snapshot list`."

      - alert: TranDBOldValuesNearlyFull
        expr: trandb_old_values_bytes / trandb_old_values_max_bytes > 0.9
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The old values of snapshots at {{ $labels.instance }} exceed 90 % of their budget."
          description: "The oldest snapshot is lost when it is full. Find unused ones with `trandb snapshot list`."

      - alert: TranDBInFlightNearlyFull
        expr: trandb_in_flight_bytes / trandb_in_flight_max_bytes > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The bodies in flight at {{ $labels.instance }} exceed 90 % of their budget."
          description: "Requests fail when it is full. Look for slow clients, or raise --in-flight-limit."

      - alert: TranDBReshardingStalled
        expr: max by (namespace, job) (trandb_cluster_resharding_stalled) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The resharding of {{ $labels.job }} stands still."
          description: "Run `trandb cluster status`. It names the cause, and the command that helps."

      - alert: TranDBDiskNearlyFull
        expr: trandb_disk_free_bytes / trandb_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is more than 90 % full."
          description: "Writes fail on a full disk. Free space, or enlarge it."

      - alert: TranDBDiskFull
        expr: trandb_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, and its shards refuse values."
          description: "Delete keys, free space, or enlarge the disk."

      - alert: TranDBDiskStalled
        expr: trandb_disk_stalled == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} does not respond."
          description: "Check the disk, or replace the node."

      # One node's backup holds all shards. Without --backup-dir the interval is 0, and an empty database is skipped.
      # The timestamp is 0 without an intact backup of this database. The node with --backup-dir may be down.
      - alert: TranDBBackupOverdue
        expr: >-
          time() - max by (namespace, job) (last_over_time(trandb_backup_last_success_timestamp_seconds[2d]))
          > 2 * min by (namespace, job) (last_over_time(trandb_backup_interval_seconds[2d]) > 0)
          and max by (namespace, job) (trandb_shard_keys) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has no backup of the last two intervals."
          description: "The log of the node with --backup-dir names the cause, and so does `trandb doctor`."

      # One process follows for the whole database: a node with --backup-follow, or `trandb backup --follow`. A time
      # in the future comes from a wrong clock, and proves nothing.
      - alert: TranDBChangesNotSaved
        expr: min by (namespace, job) (abs(time() - trandb_backup_followed_timestamp_seconds)) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has changes that are not saved for a restore."
          description: "The log of the continuous backup names the cause. After ten minutes the backups have a gap."

      - alert: TranDBConnectionsNearlyFull
        expr: trandb_connections / trandb_connections_max > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 90 % of its connections."
          description: "Make clients reuse their connections, or raise --connections-max."

      - alert: TranDBNodeRestarts
        expr: changes(process_start_time_seconds{job=~"trandb.*"}[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} restarts repeatedly."
          description: "Read its log. Check with `trandb doctor` that its memory limit fits its container."

      - alert: TranDBCertificateExpiring
        expr: trandb_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.listener }} certificate of {{ $labels.instance }} has less than 14 days left."
          description: "Replace the files of the certificate and its key. The server reloads them."

      - alert: TranDBCertificateLastDay
        expr: trandb_tls_certificate_expiry_timestamp_seconds - time() < 86400
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.listener }} certificate of {{ $labels.instance }} has expired, or will within a day."
          description: "Replace the files of the certificate and its key. The server reloads them."

      - alert: TranDBReloadFails
        expr: trandb_reload_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.setting }} files of {{ $labels.instance }} are invalid."
          description: "Their previous content is in use. Repair them, or the next start fails."
