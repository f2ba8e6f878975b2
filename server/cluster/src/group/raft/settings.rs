//! Timing and limits of a replica.

use std::{sync::Arc, time::Duration};

use openraft::{Config, SnapshotPolicy};
use trandb_database::ceiling::Ceiling;

use crate::{
    ids::GroupId,
    limits::{
        LOG_BYTES_MAX, LOG_COMPACT_AT_BYTES, LOG_PINNED_BYTES_MAX, LOG_RETAIN_BYTES,
        SNAPSHOT_CHUNK_BYTES,
    },
};

/// Timing and limits of a replica. All replicas of a group should have the same settings.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Interval of the leader's heartbeats. It is rounded to the [grid](trandb_database::task::sleep_coalesced) of 100 ms.
    /// A group without new entries and without a lease doubles it.
    pub heartbeat: Duration,
    /// Minimum election timeout. Should be several heartbeats.
    pub election_min: Duration,
    /// Maximum election timeout.
    pub election_max: Duration,
    /// Whether the replica, as the leader, holds a [lease](super::Leadership::has_lease). May differ between replicas.
    pub read_lease: bool,
    /// The memory ceiling of the node. It may lower the sizes of the log.
    pub ceiling: Arc<Ceiling>,
    /// Log size at which compaction starts, in bytes. Changed only by tests.
    pub log_compact_at_bytes: usize,
    /// Applied entries that a compaction keeps, in bytes. Changed only by tests.
    pub log_retain_bytes: usize,
    /// Log size up to which entries are kept for lagging replicas, in bytes. Changed only by tests.
    pub log_pinned_bytes_max: usize,
    /// Log size at which proposals are refused, in bytes. Changed only by tests.
    pub log_bytes_max: usize,
    /// Size of a snapshot's chunk, in bytes. Changed only by tests.
    pub snapshot_chunk_bytes: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(250),
            election_max: Duration::from_millis(500),
            read_lease: false,
            ceiling: Arc::default(),
            log_compact_at_bytes: LOG_COMPACT_AT_BYTES,
            log_retain_bytes: LOG_RETAIN_BYTES,
            log_pinned_bytes_max: LOG_PINNED_BYTES_MAX,
            log_bytes_max: LOG_BYTES_MAX,
            snapshot_chunk_bytes: SNAPSHOT_CHUNK_BYTES,
        }
    }
}

impl Settings {
    pub(super) fn openraft_config(&self, group: GroupId) -> Config {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Config {
            cluster_name: group.to_string(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.election_max),
            // The pacemaker sends them.
            enable_heartbeat: false,
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            // A crash under a lazy `--fsync` shortens a follower's log. The follower then abstains.
            allow_log_reversion: Some(true),
            // Compaction depends on bytes, not on the number of entries, and is done in
            // `maintenance`.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            // A learner gets a snapshot only if the entries that it needs were purged.
            replication_lag_threshold: u64::MAX,
            api_channel_size: Some(4_096),
            notification_channel_size: Some(4_096),
            state_machine_channel_size: Some(1_024),
            // `quorum_check` silences a leader without a majority.
            quorum_loss_probe_interval: None,
            // An unreachable replica is retried often enough to be found soon after it returns.
            backoff: Some("50ms 100ms ..500ms".to_owned()),
            ..Config::default()
        }
    }
}
