//! Failpoints in the two-phase commit of a simulated cluster.
//!
//! A coordinator that reaches the configured [`CommitStage`] pauses until the action has
//! been carried out. If it survives, it continues.

use std::sync::Arc;

use tokio::time::{Instant, sleep};
use trandb_common::limits::LOCK_WAIT_MAX;
use trandb_database::{Shards, hook::Hook, shards::ShardError};
use trandb_engine::{Command, Reply, ShardId};
use trandb_simulation::spawn;

use super::state::SharedCluster;
use crate::scenario::CommitStage;

/// The failpoints of one process.
pub(super) struct Failpoints {
    pub(super) host: usize,
    pub(super) cluster: SharedCluster,
}

impl Failpoints {
    async fn reach_stage<S: Shards>(
        &self,
        inner: &Arc<S>,
        stage: CommitStage,
        shard: ShardId,
        command: &Command,
    ) {
        let waiting = self
            .cluster
            .lock()
            .pause_at_failpoint(stage, self.host, shard);
        let Some(waiting) = waiting else { return };
        // The sender is dropped when the run ends.
        let Ok(Some(after)) = waiting.await else {
            return;
        };
        let (inner, cluster) = (Arc::clone(inner), self.cluster.clone());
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

impl<S: Shards> Hook<S> for Failpoints {
    async fn execute(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        let (before, after) = match command.unstamped() {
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
            self.reach_stage(inner, stage, shard, command).await;
        }
        let reply = inner.execute(shard, command, deadline).await;
        if let Ok(reply) = &reply {
            self.cluster.lock().check_reply(shard, command, reply);
        }
        if let Some(stage) = after {
            self.reach_stage(inner, stage, shard, command).await;
        }
        reply
    }
}
