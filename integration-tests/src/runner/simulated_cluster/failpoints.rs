//! Failpoints in the two-phase commits, lock rounds and ends of sessions of a simulated cluster.
//!
//! A coordinator that reaches the configured [`CommitStage`] pauses until the action has
//! been carried out. If it survives, it continues.

use std::{collections::BTreeMap, sync::Arc};

use tokio::time::{Instant, sleep};
use trandb_common::limits::LOCK_WAIT_MAX;
use trandb_database::{Shards, hook::Hook, shards::ShardError};
use trandb_engine::{
    AttemptId, Command, Mutation, Query, QueryReply, Reply, SessionQuery, SessionState,
    SessionStep, ShardId, ViewStep,
};
use trandb_simulation::{SharedState, spawn};

use super::state::SharedCluster;
use crate::scenario::{CommitStage, TransactionKind};

/// The failpoints of one process.
pub(super) struct Failpoints {
    pub(super) host: usize,
    pub(super) cluster: SharedCluster,
    /// The kinds of the attempts that this process has coordinated.
    pub(super) kinds: SharedState<BTreeMap<AttemptId, TransactionKind>>,
}

/// The stage at which a command is about to be sent.
fn stage_before(command: &Command) -> Option<CommitStage> {
    Some(match command.unstamped() {
        Command::Commit(commit) if !commit.participants.is_empty() => CommitStage::BeforeCommit,
        Command::Resolve(_) => CommitStage::BeforeAbort,
        Command::View(view) if matches!(view.step, ViewStep::Open(_)) => {
            CommitStage::BeforeViewOpen
        }
        Command::Session(session) if session.step == SessionStep::Remove => {
            CommitStage::BeforeSessionRemoval
        }
        _ => return None,
    })
}

/// The stage at which a command has returned.
fn stage_after(command: &Command, reply: Option<&Reply>) -> Option<CommitStage> {
    Some(match (command.unstamped(), reply) {
        (Command::Prepare(_), _) => CommitStage::Prepared,
        (Command::Commit(commit), _) if !commit.participants.is_empty() => CommitStage::AfterCommit,
        (Command::Finalize(_), _) => CommitStage::Finalized,
        (Command::Enqueue { .. }, _) => CommitStage::Enqueued,
        (Command::View(_), Some(Reply::Ack)) => CommitStage::ViewLocked,
        (Command::View(view), _) if matches!(view.step, ViewStep::Open(_)) => {
            CommitStage::ViewOpened
        }
        (Command::Session(session), Some(Reply::Session(SessionState::Ended)))
            if matches!(session.step, SessionStep::Close | SessionStep::Expire) =>
        {
            CommitStage::SessionEnded
        }
        _ => return None,
    })
}

impl Failpoints {
    /// The kind of the command's transaction. A finalize has that of the commands before it.
    fn kind_of(&self, command: &Command) -> Option<TransactionKind> {
        let (attempt, part) = match command.unstamped() {
            Command::Prepare(prepare) => (prepare.attempt, &prepare.part),
            Command::Commit(commit) => (commit.attempt, &commit.part),
            Command::Finalize(finalize) => {
                return self.kinds.lock().get(&finalize.attempt).copied();
            }
            _ => return None,
        };
        let is_delete = |write| matches!(write, &Mutation::Delete { .. });
        let kind = if command
            .extension()
            .is_some_and(|it| it.predicates.has_ranges())
        {
            TransactionKind::Range
        } else if !part.checks.is_empty()
            && part.checks.len() == part.writes.len()
            && part.writes.iter().all(is_delete)
        {
            TransactionKind::CheckedDeletion
        } else {
            return None;
        };
        self.kinds.lock().insert(attempt, kind);
        Some(kind)
    }

    async fn reach_stage<S: Shards>(
        &self,
        inner: &Arc<S>,
        stage: CommitStage,
        shard: ShardId,
        command: &Command,
    ) {
        let kind = self.kind_of(command);
        let waiting = self
            .cluster
            .lock()
            .pause_at_failpoint(stage, kind, self.host, shard);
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
        if let Some(stage) = stage_before(command) {
            self.reach_stage(inner, stage, shard, command).await;
        }
        let reply = inner.execute(shard, command, deadline).await;
        if let Ok(reply) = &reply {
            self.cluster.lock().check_reply(shard, command, reply);
        }
        if let Some(stage) = stage_after(command, reply.as_ref().ok()) {
            self.reach_stage(inner, stage, shard, command).await;
        }
        reply
    }

    async fn query(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, ShardError> {
        let reply = inner.query(shard, query, deadline).await;
        if matches!(query, Query::Sessions(SessionQuery::Keys(_))) {
            let stage = CommitStage::SessionKeysListed;
            let waiting = self
                .cluster
                .lock()
                .pause_at_failpoint(stage, None, self.host, shard);
            if let Some(waiting) = waiting {
                // The repeat of a query has no effect.
                let _ = waiting.await;
            }
        }
        reply
    }
}
