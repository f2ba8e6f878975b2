//! Failpoints in the two-phase commit of a simulated cluster.
//!
//! A coordinator that reaches the configured [`CommitStage`] pauses until the [`FaultAction`] has
//! been carried out. If it survives, it continues.

use std::{num::NonZeroU16, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};
use trandb_common::{Key, TransactionId, limits::LOCK_WAIT_MAX};
use trandb_engine::{
    AttemptId, BackupPage, Command, ListedEntry, LogTime, Query, QueryReply, ReadReply, Reply,
    ShardId, TransactionStatus,
};
use trandb_server::{
    ClusterAdmin, Shards,
    shards::{ListQuery, ShardError, Unresolved},
};
use trandb_simulation::spawn;

use super::state::SharedCluster;

/// Stage of a two-phase commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitStage {
    /// A participant has voted. The home shard has no record yet.
    Prepared,
    /// All participants have voted. The home shard is about to receive the commit.
    BeforeCommit,
    /// The home shard has committed. The other participants do not know.
    AfterCommit,
    /// The home shard is about to receive the abort.
    BeforeAbort,
    /// A participant has applied the decision.
    Finalized,
}

/// Action at a failpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FaultAction {
    /// Crashes the coordinator's process.
    CrashCoordinator,
    /// Cuts the coordinator off from all other hosts.
    IsolateCoordinator,
    /// Holds back messages between the coordinator and other hosts until the links are healed.
    HoldCoordinatorMessages,
    /// Crashes the process that leads the shard.
    CrashLeader,
    /// Cuts off the host that leads the shard.
    IsolateLeader,
    /// Crashes the coordinator and cuts off the host that leads the shard.
    CrashCoordinatorIsolateLeader,
    /// Pauses the coordinator's task alone. All hosts stay connected.
    PauseCoordinatorTask,
    /// Sends the same command again later.
    RepeatCommand,
    /// Compacts the logs, heals the links and pauses the coordinator. A host that was cut off then
    /// receives a snapshot of this stage.
    SendSnapshot,
}

/// An action that is triggered once, by the first coordinator to reach a stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failpoint {
    /// Time from which the failpoint is active, in milliseconds after the clients started.
    pub armed_ms: u64,
    /// Stage that triggers the action.
    pub stage: CommitStage,
    /// Action to carry out.
    pub action: FaultAction,
    /// Delay until a crashed process restarts, a paused coordinator resumes, or a command is
    /// repeated, in milliseconds.
    pub delay_ms: u64,
}

/// A coordinator that waits at a failpoint.
#[derive(Debug)]
pub(super) struct PausedCoordinator {
    pub(super) failpoint: Failpoint,
    /// Host of the coordinator.
    pub(super) host: usize,
    /// Shard that has replied, or is about to receive the command.
    pub(super) shard: ShardId,
    pub(super) resume: Resume,
}

/// Resumes the coordinator. A duration makes it repeat its command after that time.
pub(super) type Resume = oneshot::Sender<Option<Duration>>;

/// Shards with failpoints, as seen by one process.
pub(super) struct FailpointShards<S> {
    pub(super) inner: Arc<S>,
    pub(super) host: usize,
    pub(super) cluster: SharedCluster,
}

impl<S: Shards> FailpointShards<S> {
    async fn reach_stage(&self, stage: CommitStage, shard: ShardId, command: &Command) {
        let waiting = self
            .cluster
            .lock()
            .pause_at_failpoint(stage, self.host, shard);
        let Some(waiting) = waiting else { return };
        // The sender is dropped when the run ends.
        let Ok(Some(after)) = waiting.await else {
            return;
        };
        let (inner, cluster) = (Arc::clone(&self.inner), self.cluster.clone());
        let command = command.clone();
        spawn(async move {
            sleep(after).await;
            let deadline = Instant::now() + LOCK_WAIT_MAX;
            if let Ok(reply) = inner.execute(shard, &command, deadline).await {
                cluster.lock().check_reply(shard, &command, &reply);
            }
        });
    }
}

impl<S: Shards> Shards for FailpointShards<S> {
    fn count(&self) -> NonZeroU16 {
        self.inner.count()
    }

    async fn read(
        &self,
        shard: ShardId,
        key: &Key,
        deadline: Instant,
    ) -> Result<ReadReply, ShardError> {
        self.inner.read(shard, key, deadline).await
    }

    async fn execute(
        &self,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        let (before, after) = match command {
            Command::Prepare(_) => (None, Some(CommitStage::Prepared)),
            Command::Commit(commit) if !commit.participants.is_empty() => (
                Some(CommitStage::BeforeCommit),
                Some(CommitStage::AfterCommit),
            ),
            Command::Resolve(_) => (Some(CommitStage::BeforeAbort), None),
            Command::Finalize(_) => (None, Some(CommitStage::Finalized)),
            _ => (None, None),
        };
        if let Some(stage) = before {
            self.reach_stage(stage, shard, command).await;
        }
        let reply = self.inner.execute(shard, command, deadline).await;
        if let Ok(reply) = &reply {
            self.cluster.lock().check_reply(shard, command, reply);
        }
        if let Some(stage) = after {
            self.reach_stage(stage, shard, command).await;
        }
        reply
    }

    fn try_read(&self, shard: ShardId, key: &Key) -> Option<ReadReply> {
        self.inner.try_read(shard, key)
    }

    fn try_execute(&self, shard: ShardId, command: &Command) -> Option<Result<Reply, ShardError>> {
        self.inner.try_execute(shard, command)
    }

    async fn list(
        &self,
        shard: ShardId,
        listing: &ListQuery,
        deadline: Instant,
    ) -> Result<Vec<ListedEntry>, ShardError> {
        self.inner.list(shard, listing, deadline).await
    }

    async fn transaction_status(
        &self,
        shard: ShardId,
        transaction: TransactionId,
        deadline: Instant,
    ) -> Result<Option<TransactionStatus>, ShardError> {
        self.inner
            .transaction_status(shard, transaction, deadline)
            .await
    }

    async fn unresolved(
        &self,
        shard: ShardId,
        not_after: LogTime,
        limit: usize,
        deadline: Instant,
    ) -> Result<Unresolved, ShardError> {
        self.inner
            .unresolved(shard, not_after, limit, deadline)
            .await
    }

    async fn query(
        &self,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, ShardError> {
        self.inner.query(shard, query, deadline).await
    }

    fn peek(&self, shard: ShardId, query: &Query) -> Option<QueryReply> {
        self.inner.peek(shard, query)
    }

    fn changes_logged(&self, shard: ShardId) -> impl Future<Output = ()> + Send {
        self.inner.changes_logged(shard)
    }

    async fn backup_page(
        &self,
        shard: ShardId,
        attempt: AttemptId,
        after: Option<&Key>,
        deadline: Instant,
    ) -> Result<Option<BackupPage>, ShardError> {
        self.inner
            .backup_page(shard, attempt, after, deadline)
            .await
    }

    async fn wait_durable(&self) -> Result<(), ShardError> {
        self.inner.wait_durable().await
    }

    fn lock_released(&self, shard: ShardId) -> impl Future<Output = ()> + Send {
        self.inner.lock_released(shard)
    }

    fn is_responsible_for(&self, shard: ShardId) -> bool {
        self.inner.is_responsible_for(shard)
    }

    fn cluster_admin(&self) -> Option<&dyn ClusterAdmin> {
        self.inner.cluster_admin()
    }
}
