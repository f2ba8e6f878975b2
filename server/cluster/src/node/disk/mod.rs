//! The data directory of a node.
//!
//! Each group has the stream of its id in the journal. The stream of [`GroupId::NODE`] has no records:
//! its snapshot file is the [`NodeFile`].

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use trandb_engine::ShardId;
use trandb_storage::{Journal, SnapshotError};

use self::node_file::NodeFile;
use crate::{bootstrap::Commitment, cluster_map::ClusterMap, ids::Epoch};

mod addresses;
mod first_node;
mod load;
mod node_file;
mod replicas;

pub(super) use addresses::AddressHistory;
pub use first_node::FirstNode;
pub(super) use load::StoredGroups;
pub use load::{LoadError, StoredNode};
pub use replicas::{StoredReplica, read_replicas};

/// The property of a node's directory that says whether acknowledged entries may be unsynced.
const ENTRIES: &str = trandb_storage::DataDir::NODE_PROPERTY;
const SYNCED: &str = "synced";
const UNSYNCED: &str = "unsynced";

/// The property of a survivor's directory whose cluster has gone on without it.
const OVERTAKEN: &str = "overtaken";

/// The property with the epoch of the cluster in which the node has exited as a former member.
const EVICTED_IN: &str = "evicted-in";

/// The data directory of a running node.
pub(super) struct NodeDisk {
    journal: Arc<Journal>,
    /// The content on the disk. Locked during a write.
    file: Mutex<NodeFile>,
}

impl NodeDisk {
    pub(super) fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// Stores the commitment durably, or fails the journal. Blocks for the disk.
    pub(super) fn store_commitment(&self, commitment: Option<&Commitment>) {
        if let Err(error) = self.change_file(|file| file.commitment = commitment.cloned()) {
            self.journal.fail(error);
        }
    }

    /// Stores a map that is ahead of the node's replica of the members group. Blocks for the disk.
    pub(super) fn store_fetched_map(&self, map: ClusterMap) -> Result<(), SnapshotError> {
        self.change_file(|file| file.fetched_map = Some(map))
    }

    /// The epoch of `shard` in the [fetched map](Self::store_fetched_map).
    pub(super) fn fetched_epoch(&self, shard: ShardId) -> Option<Epoch> {
        Some(self.file().fetched_map.as_ref()?.shard_epoch(shard))
    }

    fn change_file(&self, change: impl FnOnce(&mut NodeFile)) -> Result<(), SnapshotError> {
        let mut file = self.file();
        let mut changed = file.clone();
        change(&mut changed);
        changed.write(&self.journal)?;
        *file = changed;
        Ok(())
    }

    /// Ignores poisoning: the content changes in one step.
    fn file(&self) -> MutexGuard<'_, NodeFile> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the node from starting at `addr` again. It would take over as soon as its original is down, and
    /// lack all that the original has acknowledged since the copy was made. Blocks for the disk.
    pub(super) fn mark_as_copy(&self, addr: &str) {
        let directory = self.journal.directory();
        if let Err(error) = directory.set_property(addresses::REFUSED_AT, addr) {
            tracing::warn!(%error, "cannot mark the data directory as a copy: do not start it again");
        }
    }

    /// Whether an earlier start has found the node overtaken.
    pub(super) fn is_overtaken(&self) -> bool {
        self.journal.directory().property(OVERTAKEN).is_some()
    }

    /// Keeps the node from starting while the others are down for a moment. Blocks for the disk.
    pub(super) fn mark_as_overtaken(&self) {
        if let Err(error) = self.journal.directory().set_property(OVERTAKEN, "yes") {
            tracing::warn!(%error, "cannot mark the data directory as overtaken: do not start it again");
        }
    }

    /// The epoch of the cluster in which the node has exited as a former member.
    pub(super) fn evicted_in(&self) -> Option<Epoch> {
        let epoch = self.journal.directory().property(EVICTED_IN)?;
        epoch.parse().ok().map(Epoch)
    }

    /// Keeps the node from starting unless it reaches the cluster of that epoch, or ends that. Blocks for the disk.
    pub(super) fn set_evicted_in(&self, epoch: Option<Epoch>) {
        let value = epoch.map(|epoch| epoch.0.to_string());
        if let Err(error) = self
            .journal
            .directory()
            .change_properties(&[(EVICTED_IN, value.as_deref())])
        {
            tracing::warn!(%error, "cannot record in the data directory whether this node is a member");
        }
    }

    /// Syncs all records after the replicas have stopped, so that they need not abstain at the next start.
    pub(super) async fn close(&self) {
        // The owner of the journal reports its failure.
        if self.journal.close().await.is_ok()
            && let Err(error) = self.journal.directory().set_property(ENTRIES, SYNCED)
        {
            tracing::warn!(%error, "the next start will take this stop for a crash");
        }
    }
}
