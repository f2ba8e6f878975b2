//! Shards with a hook, by which tests and simulations inject their faults.

use std::{num::NonZeroU16, sync::Arc, time::Duration};

use futures_util::TryFutureExt as _;
use tokio::time::Sleep;
use trandb_common::Key;
use trandb_engine::{Command, Layout, LogTime, Query, QueryReply, ReadReply, Reply, ShardId};
use trandb_storage::JournalStats;

use crate::{
    ceiling::Ceiling,
    cluster_admin::ClusterAdmin,
    memory::MemoryReport,
    shards::{ShardError, ShardStats, Shards},
    sync::Instant,
};

/// Intercepts the operations of the shards `S`. A hook may delay, drop, repeat or change each of them.
///
/// By default an operation is passed on. An immediate attempt is declined, so that no operation bypasses the hook.
pub trait Hook<S: Shards>: Send + Sync + 'static {
    /// Intercepts [`Shards::read`].
    fn read(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        key: &Key,
        deadline: Instant,
    ) -> impl Future<Output = Result<ReadReply, ShardError>> + Send {
        inner.read(shard, key, deadline)
    }

    /// Intercepts [`Shards::execute`].
    fn execute(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply, ShardError>> + Send {
        inner.execute(shard, command, deadline)
    }

    /// Intercepts [`Shards::execute_gated`]. By default the command goes through [`execute`](Self::execute) instead.
    fn execute_gated(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        command: &Command,
        _wait: Duration,
        deadline: Instant,
    ) -> impl Future<Output = Result<Option<Reply>, ShardError>> + Send {
        self.execute(inner, shard, command, deadline).map_ok(Some)
    }

    /// Intercepts [`Shards::query`].
    fn query(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> impl Future<Output = Result<QueryReply, ShardError>> + Send {
        inner.query(shard, query, deadline)
    }

    /// Intercepts [`Shards::try_read`].
    fn try_read(&self, _inner: &S, _shard: ShardId, _key: &Key) -> Option<ReadReply> {
        None
    }

    /// Intercepts [`Shards::try_execute`].
    fn try_execute(
        &self,
        _inner: &S,
        _shard: ShardId,
        _command: &Command,
    ) -> Option<Result<Reply, ShardError>> {
        None
    }
}

/// Shards whose operations pass through a [`Hook`].
#[derive(Debug)]
pub struct Hooked<S, H> {
    inner: Arc<S>,
    hook: H,
}

impl<S, H> Hooked<S, H> {
    /// Wraps `inner`.
    pub fn new(inner: S, hook: H) -> Self {
        Self {
            inner: Arc::new(inner),
            hook,
        }
    }

    /// Returns the wrapped shards.
    pub fn inner(&self) -> &S {
        &self.inner
    }

    /// Returns the hook.
    pub fn hook(&self) -> &H {
        &self.hook
    }

    /// Returns the same shards behind another hook.
    pub fn with_hook<T>(&self, hook: T) -> Hooked<S, T> {
        Hooked {
            inner: Arc::clone(&self.inner),
            hook,
        }
    }
}

impl<S, H: Clone> Clone for Hooked<S, H> {
    fn clone(&self) -> Self {
        self.with_hook(self.hook.clone())
    }
}

impl<S: Shards, H: Hook<S>> Shards for Hooked<S, H> {
    fn is_replicated(&self) -> bool {
        self.inner.is_replicated()
    }

    fn count(&self) -> NonZeroU16 {
        self.inner.count()
    }

    fn layout(&self) -> Layout {
        self.inner.layout()
    }

    fn read(
        &self,
        shard: ShardId,
        key: &Key,
        deadline: Instant,
    ) -> impl Future<Output = Result<ReadReply, ShardError>> + Send {
        self.hook.read(&self.inner, shard, key, deadline)
    }

    fn execute(
        &self,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply, ShardError>> + Send {
        self.hook.execute(&self.inner, shard, command, deadline)
    }

    fn query(
        &self,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> impl Future<Output = Result<QueryReply, ShardError>> + Send {
        self.hook.query(&self.inner, shard, query, deadline)
    }

    fn execute_gated(
        &self,
        shard: ShardId,
        command: &Command,
        wait: Duration,
        deadline: Instant,
    ) -> impl Future<Output = Result<Option<Reply>, ShardError>> + Send {
        self.hook
            .execute_gated(&self.inner, shard, command, wait, deadline)
    }

    fn peek(&self, shard: ShardId, query: &Query) -> Option<QueryReply> {
        self.inner.peek(shard, query)
    }

    fn try_read(&self, shard: ShardId, key: &Key) -> Option<ReadReply> {
        self.hook.try_read(&self.inner, shard, key)
    }

    fn try_execute(&self, shard: ShardId, command: &Command) -> Option<Result<Reply, ShardError>> {
        self.hook.try_execute(&self.inner, shard, command)
    }

    fn changes_logged(&self, shard: ShardId) -> impl Future<Output = ()> + Send {
        self.inner.changes_logged(shard)
    }

    fn wait_durable(&self) -> impl Future<Output = Result<(), ShardError>> + Send {
        self.inner.wait_durable()
    }

    fn lock_released(&self, shard: ShardId) -> impl Future<Output = ()> + Send {
        self.inner.lock_released(shard)
    }

    fn is_responsible_for(&self, shard: ShardId) -> bool {
        self.inner.is_responsible_for(shard)
    }

    fn sleep_between_rounds(&self, interval: Duration) -> Sleep {
        self.inner.sleep_between_rounds(interval)
    }

    fn value_bytes(&self, shard: ShardId, key: &Key) -> Option<u64> {
        self.inner.value_bytes(shard, key)
    }

    fn memory(&self) -> MemoryReport {
        self.inner.memory()
    }

    fn ceiling(&self) -> Arc<Ceiling> {
        self.inner.ceiling()
    }

    fn stats(
        &self,
        shard: ShardId,
        overdue: LogTime,
        deadline: Instant,
    ) -> impl Future<Output = Option<ShardStats>> + Send {
        self.inner.stats(shard, overdue, deadline)
    }

    fn log_stats(&self) -> Option<JournalStats> {
        self.inner.log_stats()
    }

    fn cluster_admin(&self) -> Option<&dyn ClusterAdmin> {
        self.inner.cluster_admin()
    }
}
