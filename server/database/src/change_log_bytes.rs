//! The size of a process's change logs. Its memory limit leaves them out, but the disk's reserve for snapshots must
//! cover them.

use std::sync::atomic::{AtomicU64, Ordering};

use trandb_engine::Shard;

/// The sum of [`Shard::change_log_bytes`] over the shards of a process.
#[derive(Debug, Default)]
pub struct ChangeLogBytes(AtomicU64);

impl ChangeLogBytes {
    /// Records that a change log now has `after` bytes instead of `before`.
    pub fn adjust(&self, before: u64, after: u64) {
        if after != before {
            // The sum wraps around when `after` is smaller, which subtracts.
            self.0
                .fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
        }
    }

    /// Returns an upper bound of the bytes that the logs add to new snapshots of all shards.
    pub fn in_snapshots(&self) -> u64 {
        self.0
            .load(Ordering::Relaxed)
            .min(Shard::SNAPSHOT_CHANGE_BYTES_MAX)
    }
}
