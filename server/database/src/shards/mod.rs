//! The interface between the database and its shards.
//!
//! The operations are the engine's: read a key, answer a query or run a command, at a given shard. An
//! implementation decides *where* commands are ordered, never *what* they do. `trandb-local` uses a lock
//! and a function call, `trandb-cluster` a Raft group per shard.

mod boxed;
mod founding_layout;
mod queries;
mod stats;

use std::{future::Future, num::NonZeroU16, sync::Arc, time::Duration};

use futures_util::TryFutureExt as _;
use tokio::time::{Sleep, sleep};
use trandb_common::{Key, limits::OUTCOME_BYTES_MAX};
use trandb_engine::{Command, Layout, LogTime, Query, QueryReply, ReadReply, Reply, ShardId};
use trandb_storage::{DiskFull, JournalStats};

pub use self::{
    boxed::{BoxedShards, MaybeBoxed},
    founding_layout::founding_layout,
    queries::ShardQueries,
    stats::ShardStats,
};
use crate::{
    ceiling::Ceiling,
    cluster_admin::ClusterAdmin,
    memory::{MemoryReport, OUTCOME_DIVISOR},
    sync::Instant,
};

/// The error of an operation at a shard. Only after [`Unknown`](Self::Unknown) may the command have
/// changed anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ShardError {
    /// The shard's own lock was not acquired before the deadline.
    #[error("the shard stayed locked for too long")]
    LockTimeout,
    /// The command exceeds the memory limit.
    #[error("the memory limit of {limit} bytes is reached: {used} bytes are used")]
    MemoryFull {
        /// In bytes.
        limit: u64,
        /// In bytes.
        used: u64,
    },
    /// The disk has no room for the command.
    #[error("the disk is full")]
    DiskFull,
    /// No replica could serve the shard before the deadline.
    #[error("the shard is unavailable")]
    Unavailable,
    /// The command was sent, but no reply arrived. It may have been applied, or may still be. Reads
    /// never fail this way.
    #[error("the outcome of the command is unknown")]
    Unknown,
}

impl From<DiskFull> for ShardError {
    fn from(DiskFull: DiskFull) -> Self {
        Self::DiskFull
    }
}

/// Returns a shard's own budget for outcomes, in bytes, if there are `count` shards. It applies only to the stored
/// commands of clusters before protocol version 12. The budget of the shard's change log follows from it too.
/// Fewer than four shards share the upper bounds of four.
pub fn outcome_bytes(memory_limit: u64, count: NonZeroU16) -> u64 {
    let count = u64::from(count.get());
    (memory_limit / OUTCOME_DIVISOR).min(OUTCOME_BYTES_MAX * count.max(4)) / count
}

/// The time in which the first lock round of a snapshot or a backup must get all its locks. Writes wait meanwhile.
pub(crate) const FIRST_ROUND_TIMEOUT: Duration = Duration::from_millis(500);

/// The same for later rounds, which give slow disks more time. It is still shorter than the limit of a write.
pub(crate) const LATER_ROUND_TIMEOUT: Duration = Duration::from_millis(900);

/// Returns the ids of `count` shards.
pub fn shard_ids(count: NonZeroU16) -> impl Iterator<Item = ShardId> + Clone {
    (0..count.get()).map(ShardId)
}

/// Runs `operation` until no shard has split meanwhile. A shard answers for the keys that it has now, so replies fit
/// together only in one layout.
pub(crate) async fn in_one_layout<T, F: Future<Output = T>>(
    shards: &impl Shards,
    mut operation: impl FnMut(Layout) -> F,
) -> T {
    loop {
        let layout = shards.layout();
        let result = operation(layout).await;
        if shards.layout() == layout {
            return result;
        }
    }
}

/// All shards of a database.
///
/// A caller may drop a future before it completes. The command is then applied either completely or
/// not at all.
///
/// A crash undoes nothing that a reply has shown, with one exception. Replies to the commands and queries of
/// transactions, backups, snapshots and sessions come early: their caller awaits [`wait_durable`](Self::wait_durable) before it answers a client.
pub trait Shards: Send + Sync + 'static {
    /// Whether [`try_read`](Self::try_read) and [`try_execute`](Self::try_execute) are implemented.
    fn has_try_ops(&self) -> bool {
        false
    }

    /// Whether each command takes a round of a replicated log. It then pays to keep commands out of the log.
    fn is_replicated(&self) -> bool {
        false
    }

    /// Returns the number of shards. In a cluster it may grow.
    fn count(&self) -> NonZeroU16;

    /// Returns the division of the keys among the shards, as far as this process knows it. When a shard's reply
    /// arrives, the layout has all splits of that shard before the reply.
    fn layout(&self) -> Layout {
        self.count().into()
    }

    /// Reads `key` at `shard`.
    fn read(
        &self,
        shard: ShardId,
        key: &Key,
        deadline: Instant,
    ) -> impl Future<Output = Result<ReadReply, ShardError>> + Send;

    /// Runs `command` at `shard`.
    fn execute(
        &self,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply, ShardError>> + Send;

    /// Like [`execute`](Self::execute), through the shard's [gate](trandb_engine::Gate) if it has one. Returns `None`
    /// if the gate has turned the command away, at the latest after about `wait`.
    fn execute_gated(
        &self,
        shard: ShardId,
        command: &Command,
        _wait: Duration,
        deadline: Instant,
    ) -> impl Future<Output = Result<Option<Reply>, ShardError>> + Send {
        self.execute(shard, command, deadline).map_ok(Some)
    }

    /// Like [`read`](Self::read), but returns `None` instead of waiting.
    ///
    /// It avoids the clock and the timer of a timed wait, which is rarely needed.
    fn try_read(&self, _shard: ShardId, _key: &Key) -> Option<ReadReply> {
        None
    }

    /// Like [`execute`](Self::execute), but returns `None` instead of waiting. `command` was not
    /// run then. Never fails with [`Unknown`](ShardError::Unknown).
    fn try_execute(
        &self,
        _shard: ShardId,
        _command: &Command,
    ) -> Option<Result<Reply, ShardError>> {
        None
    }

    /// Runs a plain write for which [`try_execute`](Self::try_execute) would only have to wait for a sync.
    /// The caller awaits [`wait_durable`](Self::wait_durable) before it shows the reply. After `None`
    /// nothing has changed.
    fn try_execute_unsynced(&self, _shard: ShardId, _command: &Command) -> Option<Reply> {
        None
    }

    /// Answers a query from the current state of `shard`. The reply to a [hint](Query::is_hint) may be out of date.
    fn query(
        &self,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> impl Future<Output = Result<QueryReply, ShardError>> + Send;

    /// Answers a query from this process's copy of a shard, which may be out of date. Returns `None` if
    /// there is none, or if [`query`](Self::query) costs no more.
    fn peek(&self, _shard: ShardId, _query: &Query) -> Option<QueryReply> {
        None
    }

    /// Completes when the change log of `shard` may have grown since the call. It can miss changes, so the caller
    /// also polls.
    fn changes_logged(&self, shard: ShardId) -> impl Future<Output = ()> + Send;

    /// Completes when a crash can no longer undo anything that earlier replies have shown.
    ///
    /// # Errors
    ///
    /// The disk takes too long, or has failed. The state may be lost.
    fn wait_durable(&self) -> impl Future<Output = Result<(), ShardError>> + Send;

    /// Completes when a transaction may have released keys of `shard` since the call. All waiters
    /// wake at once, and each tries again.
    fn lock_released(&self, shard: ShardId) -> impl Future<Output = ()> + Send;

    /// Returns whether this process should resolve the unfinished work at `shard`. One process per
    /// shard is enough.
    fn is_responsible_for(&self, _shard: ShardId) -> bool {
        true
    }

    /// Sleeps for about `interval`, in a background loop.
    fn sleep_between_rounds(&self, interval: Duration) -> Sleep {
        sleep(interval)
    }

    /// Returns the bytes stored by this process that count against the memory limit.
    fn stored_bytes(&self) -> u64 {
        self.memory().used.stored
    }

    /// Returns the size of the value that `key` has in this process's copy of `shard`, if that can be read at once.
    fn value_bytes(&self, _shard: ShardId, _key: &Key) -> Option<u64> {
        None
    }

    /// Returns the account of this process's memory.
    fn memory(&self) -> MemoryReport {
        MemoryReport::default()
    }

    /// Returns the memory ceiling of this process.
    fn ceiling(&self) -> Arc<Ceiling> {
        Arc::default()
    }

    /// Returns the figures of `shard`, or `None` if this process has no copy or cannot read it in time.
    /// Attempts prepared at `overdue` or earlier count as in doubt.
    fn stats(
        &self,
        _shard: ShardId,
        _overdue: LogTime,
        _deadline: Instant,
    ) -> impl Future<Output = Option<ShardStats>> + Send {
        std::future::ready(None)
    }

    /// Returns figures about the log on disk, or `None` if the data is in memory only.
    fn log_stats(&self) -> Option<JournalStats> {
        None
    }

    /// Returns the administration of the cluster, or `None` for a single server.
    fn cluster_admin(&self) -> Option<&dyn ClusterAdmin> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_shards_have_the_budgets_of_four() {
        for (limit_mib, shards, budget_mib) in [
            (8192, 1, 256),
            (8192, 2, 128),
            (8192, 4, 64),
            (8192, 8, 64),
            (512, 2, 32),
        ] {
            let shards = NonZeroU16::new(shards).expect("not zero");
            assert_eq!(outcome_bytes(limit_mib << 20, shards), budget_mib << 20);
        }
    }
}
