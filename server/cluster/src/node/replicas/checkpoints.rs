//! Keeps a checkpoint of the data directory before a recovery replaces or deletes a replica.
//!
//! A node that was declared dead may have writes that the recovered cluster lacks. It may even have acknowledged them
//! after the recovery, together with other dead nodes. No node can tell that, and the two histories cannot be merged. So
//! the recovered cluster goes on, and the checkpoint keeps the other history for the operator.
//!
//! Tests: `nodes/diverged.rs` of `cluster-tests`.

use std::sync::Arc;

use tokio::sync::watch;
use trandb_database::task::run_blocking;
use trandb_storage::Journal;

use crate::{
    cluster_map::ClusterMap,
    group::{LogPosition, RaftGroup, StateMachine},
    ids::{Epoch, GroupId},
};

/// Identifies the content of a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogEnd(GroupId, Epoch, LogPosition);

impl LogEnd {
    /// Returns `None` for an empty replica.
    pub(crate) fn of<S: StateMachine>(replica: &RaftGroup<S>) -> Option<Self> {
        Some(Self(
            replica.progress().group,
            replica.epoch(),
            replica.last_position()?,
        ))
    }

    /// Whether a recovery has continued from a log with all committed writes of this one.
    pub(crate) fn is_continued(self, map: &ClusterMap) -> bool {
        let Self(group, epoch, last) = self;
        group
            .shard()
            .is_some_and(|shard| map.has_continued(shard, epoch, last))
    }
}

/// The checkpoints of one process.
#[derive(Default)]
pub(crate) struct Checkpoints(watch::Sender<Latest>);

#[derive(Default)]
struct Latest {
    replicas: Vec<LogEnd>,
    stage: Stage,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Requested,
    /// Later changes of the directory do not reach the checkpoint.
    Begun,
    #[default]
    Ended,
}

impl Checkpoints {
    /// Waits until a checkpoint has `replica`, or has failed. `all` returns all replicas of the node. May be cancelled.
    pub(crate) async fn keep<S: StateMachine>(
        &self,
        replica: &RaftGroup<S>,
        all: impl Fn() -> Vec<LogEnd>,
    ) {
        let Some((store, end)) = replica.store().zip(LogEnd::of(replica)) else {
            return;
        };
        // The map holds no keys, and a recovery must not wait for the copy.
        let awaited = if end.0 == GroupId::MEMBERS {
            Stage::Begun
        } else {
            Stage::Ended
        };
        let mut changes = self.0.subscribe();
        let is_covered = |latest: &Latest| latest.replicas.contains(&end);
        loop {
            let must_begin = self.0.send_if_modified(|latest| {
                let must_begin = latest.stage == Stage::Ended && !is_covered(latest);
                if must_begin {
                    (latest.replicas, latest.stage) =
                        ([vec![end], all()].concat(), Stage::Requested);
                }
                must_begin
            });
            if must_begin {
                // Not `task::spawn`: this task needs no random numbers of a simulation.
                tokio::spawn(write(Arc::clone(store.journal()), self.0.clone()));
            }
            let reached = changes.wait_for(|it| {
                it.stage
                    >= if is_covered(it) {
                        awaited
                    } else {
                        Stage::Ended
                    }
            });
            if reached.await.is_ok_and(|latest| is_covered(&latest)) {
                return;
            }
        }
    }
}

async fn write(journal: Arc<Journal>, latest: watch::Sender<Latest>) {
    let checkpoint = run_blocking(move || journal.begin_checkpoint()).await;
    latest.send_modify(|it| it.stage = Stage::Begun);
    match run_blocking(move || checkpoint?.write()).await {
        Ok(path) => tracing::warn!(
            path,
            "kept a checkpoint of the data that a recovery replaces: delete it unless you miss writes"
        ),
        // The recovered shards may have only one copy, so their rebuilding comes first.
        Err(error) => {
            tracing::error!(%error, "cannot keep a checkpoint of the data that a recovery replaces");
        }
    }
    latest.send_modify(|it| it.stage = Stage::Ended);
}
