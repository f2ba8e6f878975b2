//! Failpoints in the two-phase commits, lock rounds, ends of sessions and splits of a simulated cluster.
//!
//! A coordinator that reaches the configured [`CommitStage`] pauses until the action has
//! been carried out. If it survives, it continues. A split does not pause: its stages are seen between two ticks.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use trandb_cluster::group::Role;
use trandb_common::limits::LOCK_WAIT_MAX;
use trandb_database::{Shards, hook::Hook, shards::ShardError};
use trandb_engine::{
    AttemptId, Command, Mutation, Query, QueryReply, Reply, SessionQuery, SessionState,
    SessionStep, ShardId, Split, SplitStage, ViewStep,
};
use trandb_simulation::{SharedState, spawn};

use super::state::{ClusterState, SharedCluster};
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

/// Triggers the failpoints of the stages that the present split has reached at its leaders.
pub(super) fn reach_split_stages(cluster: &mut ClusterState) {
    if !cluster
        .armed_failpoints
        .iter()
        .any(|one| CommitStage::OF_SPLIT.contains(&one.stage))
    {
        return;
    }
    let at_leader = |shard| {
        cluster.nodes().find_map(|(host, node)| {
            node.replica(shard, |status, state| {
                (status.role == Role::Leader).then(|| (host, state.split_stage()))
            })?
        })
    };
    let map = cluster.nodes().find_map(|(_, node)| node.map());
    let Some(Split { parent, child }) = map.map(|map| map.layout().next_split()) else {
        return;
    };
    let (Some((host, of_parent)), Some((_, of_child))) =
        (at_leader(parent.shard), at_leader(child.shard))
    else {
        return;
    };
    let (stage, shard) = match (of_parent, of_child) {
        (Some(SplitStage::Decided), _) => (CommitStage::SplitDecided, parent),
        (_, Some(SplitStage::Complete)) => (CommitStage::ChildComplete, child),
        (Some(SplitStage::Frozen), _) => (CommitStage::ParentFrozen, parent),
        (_, Some(SplitStage::Copying)) => (CommitStage::ChildCopying, child),
        (_, Some(SplitStage::Cleared)) => (CommitStage::ChildCleared, child),
        (Some(_), _) => (CommitStage::SplitBegun, parent),
        (None, _) => (CommitStage::ChildFounded, child),
    };
    drop(cluster.pause_at_failpoint(stage, None, host, shard.shard));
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
        let is_checked = !part.checks.is_empty() && part.checks.len() == part.writes.len();
        let is_limited = command
            .extension()
            .is_some_and(|it| it.predicates.only_keys_of().is_some());
        let kind = if command
            .extension()
            .is_some_and(|it| it.predicates.has_ranges())
        {
            TransactionKind::Range
        } else if (is_limited || is_checked) && part.writes.iter().all(is_delete) {
            TransactionKind::CheckedDeletion
        } else {
            return None;
        };
        self.kinds.lock().insert(attempt, kind);
        Some(kind)
    }

    /// Waits for the action of a failpoint at `stage`. Returns the delay of a repeat, if the action is one.
    async fn pause(
        &self,
        stage: CommitStage,
        shard: ShardId,
        command: &Command,
    ) -> Option<Duration> {
        let kind = self.kind_of(command);
        let waiting = self
            .cluster
            .lock()
            .pause_at_failpoint(stage, kind, self.host, shard)?;
        // The sender is dropped when the run ends.
        waiting.await.ok()?
    }

    /// Checks the reply to a command, and reaches the stage after it.
    async fn follow<S: Shards>(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        command: &Command,
        reply: Option<&Reply>,
    ) {
        if let Some(reply) = reply {
            self.cluster
                .lock()
                .check_reply(self.host, shard, command, reply);
        }
        if let Some(stage) = stage_after(command, reply) {
            self.reach_stage(inner, stage, shard, command).await;
        }
    }

    async fn reach_stage<S: Shards>(
        &self,
        inner: &Arc<S>,
        stage: CommitStage,
        shard: ShardId,
        command: &Command,
    ) {
        let Some(after) = self.pause(stage, shard, command).await else {
            return;
        };
        let (inner, cluster) = (Arc::clone(inner), self.cluster.clone());
        let (host, command) = (self.host, command.clone());
        spawn(async move {
            sleep(after).await;
            let deadline = Instant::now() + LOCK_WAIT_MAX;
            if let Ok(reply) = inner.execute(shard, &command, deadline).await {
                cluster.lock().check_reply(host, shard, &command, &reply);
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
        self.follow(inner, shard, command, reply.as_ref().ok())
            .await;
        reply
    }

    /// Repeats only commands that have passed the gate. A command that is turned away leaves no copy anywhere.
    async fn execute_gated(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        command: &Command,
        wait: Duration,
        deadline: Instant,
    ) -> Result<Option<Reply>, ShardError> {
        if let Some(stage) = stage_before(command) {
            self.pause(stage, shard, command).await;
        }
        let reply = inner.execute_gated(shard, command, wait, deadline).await;
        if !matches!(reply, Ok(None)) {
            let applied = reply.as_ref().ok().and_then(Option::as_ref);
            self.follow(inner, shard, command, applied).await;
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
