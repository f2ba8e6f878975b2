//! Keeps a checkpoint of the data directory before a recovery replaces or deletes a replica.
//!
//! A node that was declared dead may have writes that the recovered cluster lacks. It may even have acknowledged them
//! after the recovery, together with other dead nodes. No node can tell that, and the two histories cannot be merged. So
//! the recovered cluster goes on, and the checkpoint keeps the other history for the operator. Without a checkpoint the
//! replica stays.
//!
//! Tests: `nodes/meetings.rs` of `cluster-tests`.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};
use trandb_database::task::run_blocking;
use trandb_engine::ShardId;
use trandb_storage::Journal;

use crate::{
    cluster_map::ClusterMap,
    group::{LogPosition, RaftGroup, StateMachine},
    ids::Epoch,
};

/// Time between two attempts to write a checkpoint.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Identifies the content of a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogEnd(ShardId, Epoch, LogPosition);

impl LogEnd {
    /// Returns `None` for a replica without keys: an empty one, or one of the members group.
    pub(crate) fn of<S: StateMachine>(replica: &RaftGroup<S>) -> Option<Self> {
        Some(Self(
            replica.progress().group.shard()?,
            replica.epoch(),
            replica.last_position()?,
        ))
    }

    /// Whether a recovery has continued from a log with all committed writes of this one.
    pub(crate) fn is_continued(self, map: &ClusterMap) -> bool {
        let Self(shard, epoch, last) = self;
        map.has_continued(shard, epoch, last)
    }
}

/// The checkpoints of one process.
#[derive(Default)]
pub(crate) struct Checkpoints(watch::Sender<State>);

#[derive(Default)]
struct State {
    /// The replicas in the latest checkpoint.
    kept: Vec<LogEnd>,
    /// The replicas that would be discarded if a checkpoint had them.
    waiting: Vec<LogEnd>,
    is_writing: bool,
    /// Set if the latest attempt has failed.
    failure: Option<Failure>,
}

struct Failure {
    /// The shard whose replica needs the checkpoint.
    shard: ShardId,
    cause: String,
    retry_at: Instant,
}

impl Checkpoints {
    /// Returns whether a checkpoint has `replica`, after an attempt to write one. `all` returns all replicas of the node.
    /// May be cancelled.
    pub(crate) async fn keep(
        &self,
        journal: &Arc<Journal>,
        replica: LogEnd,
        all: impl FnOnce() -> Vec<LogEnd>,
    ) -> bool {
        let must_write = self.0.send_if_modified(|state| {
            if !state.kept.contains(&replica) && !state.waiting.contains(&replica) {
                state.waiting.push(replica);
            }
            let is_due = (state.failure.as_ref()).is_none_or(|it| it.retry_at <= Instant::now());
            let must_write = is_due && !state.is_writing && !state.kept.contains(&replica);
            state.is_writing |= must_write;
            must_write
        });
        if must_write {
            // Not `task::spawn`: this task needs no random numbers of a simulation.
            tokio::spawn(write(Arc::clone(journal), replica.0, all(), self.0.clone()));
        }
        let mut changes = self.0.subscribe();
        let state = changes.wait_for(|state| !state.is_writing).await;
        state.is_ok_and(|state| state.kept.contains(&replica))
    }

    /// Whether `replica` stays only because its checkpoint has failed.
    pub(crate) fn has_failed_for(&self, replica: LogEnd) -> bool {
        let state = self.0.borrow();
        state.failure.is_some() && state.waiting.contains(&replica)
    }

    /// The shard whose checkpoint has failed last, with a message for the operator.
    pub(crate) fn failure(&self) -> Option<(ShardId, String)> {
        let state = self.0.borrow();
        let Failure { shard, cause, .. } = state.failure.as_ref()?;
        let message = format!("its old replica needs a checkpoint first: {cause}");
        Some((*shard, message))
    }
}

async fn write(
    journal: Arc<Journal>,
    shard: ShardId,
    replicas: Vec<LogEnd>,
    state: watch::Sender<State>,
) {
    let written = run_blocking(move || journal.begin_checkpoint()?.write()).await;
    state.send_modify(|state| {
        state.is_writing = false;
        let had_failed = state.failure.take().is_some();
        match written {
            Ok(path) => {
                state.kept = replicas;
                state.waiting.clear();
                tracing::warn!(
                    path,
                    "kept a checkpoint of the data that a recovery replaces: delete it unless you miss writes"
                );
            }
            Err(error) => {
                if !had_failed {
                    tracing::error!(%error, "cannot keep a checkpoint: the old replicas stay until that succeeds");
                }
                state.failure = Some(Failure {
                    shard,
                    cause: error.to_string(),
                    retry_at: Instant::now() + RETRY_INTERVAL,
                });
            }
        }
    });
}
