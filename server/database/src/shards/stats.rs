//! Size, load and undecided transactions of a shard.

use trandb_engine::{InDoubtAttempt, LogTime, Shard};

/// Upper bound of the reported attempts in doubt with the same home.
const IN_DOUBT_PER_HOME_MAX: usize = 256;

/// The figures of a shard, from its copy in this process. They need neither a leader nor a majority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardStats {
    /// The number of keys.
    pub keys: u64,
    /// The bytes that count against the memory limit.
    pub bytes: u64,
    /// The writes that this copy has applied or prepared since it was loaded.
    pub writes: u64,
    /// The overdue undecided attempts.
    pub in_doubt: Vec<InDoubtAttempt>,
    /// The open snapshots of clients. Every shard has all of them.
    pub snapshots: u64,
    /// The memory of the old values that they retain, in bytes.
    pub retained_bytes: u64,
    /// The sessions whose deadline the shard keeps.
    pub sessions: u64,
}

impl ShardStats {
    /// Reads the figures of `shard`. Attempts prepared at `overdue` or earlier are in doubt.
    pub fn new(shard: &Shard, writes: u64, overdue: LogTime) -> Self {
        Self {
            keys: shard.len() as u64,
            bytes: shard.bytes(),
            writes,
            in_doubt: shard.in_doubt(overdue, IN_DOUBT_PER_HOME_MAX),
            snapshots: shard.view_count() as u64,
            retained_bytes: shard.view_bytes(),
            sessions: shard.session_count() as u64,
        }
    }
}
