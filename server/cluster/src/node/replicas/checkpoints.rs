//! Keeps a checkpoint of the data directory before a recovery discards a replica that may have writes of its own.
//!
//! Two histories cannot be merged. So the shard goes on from its survivor, and the checkpoint keeps the other history for
//! the operator. Without a checkpoint the replica stays.

use std::sync::Arc;

use tokio::sync::watch;
use trandb_database::task::run_blocking;
use trandb_engine::ShardId;
use trandb_storage::Journal;

use crate::{
    group::{LogPosition, RaftGroup, StateMachine},
    ids::Epoch,
};

/// Identifies the content of a replica.
pub(crate) type LogEnd = (ShardId, Epoch, LogPosition);

/// Returns `None` for a replica without keys on a disk: an empty one, or one of the members group.
pub(crate) fn stored_end<S: StateMachine>(replica: &RaftGroup<S>) -> Option<LogEnd> {
    let shard = replica.store().and(replica.progress().group.shard())?;
    Some((shard, replica.epoch(), replica.last_position()?))
}

/// The checkpoints of one process.
#[derive(Default)]
pub(crate) struct Checkpoints(watch::Sender<State>);

#[derive(Default)]
struct State {
    /// The replicas in the latest checkpoint.
    kept: Vec<LogEnd>,
    /// A shard whose replica waits for a checkpoint.
    wanted: Option<ShardId>,
    /// The error of the latest attempt.
    failure: Option<String>,
    /// All checkpoints in the directory.
    paths: Vec<String>,
}

impl Checkpoints {
    /// Whether a checkpoint has `replica`. If not, the next [update](Self::update) writes one.
    pub(crate) fn request<S: StateMachine>(&self, replica: &RaftGroup<S>) -> bool {
        let missing = stored_end(replica).filter(|end| !self.0.borrow().kept.contains(end));
        if let Some((shard, ..)) = missing {
            self.0.send_modify(|state| state.wanted = Some(shard));
        }
        missing.is_none()
    }

    /// The shard whose checkpoint has failed last, with a message for the operator.
    pub(crate) fn failure(&self) -> Option<(ShardId, String)> {
        let state = self.0.borrow();
        let (shard, cause) = state.wanted.zip(state.failure.as_ref())?;
        Some((
            shard,
            format!("its old replica needs a checkpoint first: {cause}"),
        ))
    }

    /// The checkpoints in the directory at the last update.
    pub(crate) fn paths(&self) -> Vec<String> {
        self.0.borrow().paths.clone()
    }

    /// Writes a requested checkpoint of the `replicas`, and lists all checkpoints.
    pub(crate) async fn update(
        &self,
        journal: Arc<Journal>,
        replicas: impl Iterator<Item = LogEnd>,
    ) {
        let kept: Option<Vec<_>> = self.0.borrow().wanted.map(|_| replicas.collect());
        let (written, paths) = run_blocking(move || {
            let written =
                kept.map(|kept| journal.begin_checkpoint()?.write().map(|path| (path, kept)));
            (written, journal.directory().checkpoints())
        })
        .await;
        self.0.send_modify(|state| {
            state.paths = paths;
            match written {
                Some(Ok((path, kept))) => {
                    (state.kept, state.wanted, state.failure) = (kept, None, None);
                    tracing::warn!(
                        path,
                        "kept a checkpoint of the data that a recovery replaces: delete it unless you miss writes"
                    );
                }
                Some(Err(error)) if state.failure.replace(error.to_string()).is_none() => {
                    tracing::error!(%error, "cannot keep a checkpoint: the old replicas stay until that succeeds");
                }
                _ => {}
            }
        });
    }
}
