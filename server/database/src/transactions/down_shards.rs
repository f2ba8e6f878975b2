//! The shards that have not answered their last command.
//!
//! An attempt that needs such a shard would lock its other shards until the command times out. So the transaction first
//! waits, without locks, for the shard to respond.

use std::{
    collections::BTreeSet,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use trandb_engine::ShardId;

/// The shards that seem to be down.
#[derive(Debug, Default)]
pub(super) struct DownShards {
    shards: Mutex<BTreeSet<ShardId>>,
    /// Saves the lock while all shards are up.
    has_any: AtomicBool,
}

impl DownShards {
    fn shards(&self) -> MutexGuard<'_, BTreeSet<ShardId>> {
        self.shards.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set(&self, shard: ShardId, is_down: bool) {
        let mut shards = self.shards();
        if is_down {
            shards.insert(shard);
        } else {
            shards.remove(&shard);
        }
        self.has_any.store(!shards.is_empty(), Ordering::Relaxed);
    }

    /// Returns those of `wanted` that seem to be down.
    pub(super) fn among(&self, wanted: impl Iterator<Item = ShardId>) -> Vec<ShardId> {
        if !self.has_any.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let shards = self.shards();
        wanted.filter(|shard| shards.contains(shard)).collect()
    }
}
