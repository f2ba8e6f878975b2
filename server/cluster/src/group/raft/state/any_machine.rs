//! A replica's state as openraft sees it, whatever its type.
//!
//! # Snapshots are taken on demand
//!
//! A snapshot has two purposes: the log before it can be purged, and a replica that needs purged
//! entries gets the state instead. The state is in memory anyway, so purging needs no copy of it:
//! openraft gets a snapshot that consists of metadata alone. A replica that needs the state gets
//! the current one (`snapshot_sender`).

use std::{io, sync::Arc};

use futures_util::{Stream, StreamExt as _, future::BoxFuture};
use openraft::{
    OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use trandb_engine::Limit;

use crate::group::raft::types::{
    LeaderTerm, LogId, Membership, SnapshotMeta, StoredMembership, TypeConfig,
};

/// A snapshot that was received, or the metadata alone.
pub(in crate::group::raft) type Snapshot =
    openraft::Snapshot<LeaderTerm, Membership, Option<Installation>>;

/// Replaces the state by a received one. openraft runs it if it accepts the snapshot.
pub(in crate::group::raft) type Installation = BoxFuture<'static, io::Result<()>>;

/// Returns the next chunk of a snapshot, of about the given bytes. Returns `None` after the last chunk, and if the
/// state was replaced.
pub(in crate::group::raft) type Chunks = Box<dyn FnMut(usize) -> Option<Vec<u8>> + Send>;

/// The operations on a state that do not name its type.
pub(in crate::group::raft) trait Machine: Send + Sync + 'static {
    /// Returns the position of the state in the log.
    fn snapshot_meta(&self) -> SnapshotMeta;

    /// Applies committed entries, and sends their replies.
    fn apply(&self, batch: Vec<EntryResponder<TypeConfig>>) -> io::Result<()>;

    /// Begins a snapshot of the current state.
    fn begin_snapshot(&self) -> io::Result<(SnapshotMeta, Chunks)>;

    /// Ends the latest snapshot.
    fn end_snapshot(&self);
}

/// A state of any type. Clones share the same state.
#[derive(Clone)]
pub(in crate::group::raft) struct AnyMachine(pub(in crate::group::raft) Arc<dyn Machine>);

impl AnyMachine {
    pub(in crate::group::raft) fn new(machine: impl Machine) -> Self {
        Self(Arc::new(machine))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for AnyMachine {
    type SnapshotData = Option<Installation>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (meta, snapshot) = (self.0.snapshot_meta(), None);
        Ok(Snapshot { meta, snapshot })
    }
}

impl RaftStateMachine<TypeConfig> for AnyMachine {
    type SnapshotData = Option<Installation>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let meta = self.0.snapshot_meta();
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<E>(&mut self, entries: E) -> io::Result<()>
    where
        E: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut entries = entries.ready_chunks(Limit::ApplyBatch.get());
        while let Some(batch) = entries.next().await {
            let batch: io::Result<_> = Limit::ApplyBatch.take(batch).collect();
            self.0.apply(batch?)?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta,
        installation: Option<Installation>,
    ) -> io::Result<()> {
        let missing = || io::Error::other("a snapshot without its state");
        installation.ok_or_else(missing)?.await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshot = self.build_snapshot().await?;
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}
