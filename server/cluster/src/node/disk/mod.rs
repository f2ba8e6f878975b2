//! The data directory of a node.
//!
//! Each group has the stream of its id in the journal. The stream of [`GroupId::NODE`] has no records:
//! its snapshot file is the [`NodeFile`].

use std::{io, sync::Arc};

use parking_lot::Mutex;
use trandb_engine::ShardId;
use trandb_storage::{Journal, SnapshotError};

use self::node_file::NodeFile;
use crate::{
    bootstrap::Commitment,
    cluster_map::ClusterMap,
    ids::{ClusterId, Epoch},
};

mod addresses;
mod first_node;
mod inheritance;
mod load;
mod node_file;
mod replicas;

pub(super) use addresses::AddressHistory;
pub use first_node::FirstNode;
pub use inheritance::Inheritance;
pub(super) use load::StoredGroups;
pub use load::{LoadError, StoredNode};
pub use replicas::{StoredReplica, read_replicas, replicas_of};

/// The property of a node's directory that says whether acknowledged entries may be unsynced.
const ENTRIES: &str = trandb_storage::DataDir::NODE_PROPERTY;
const SYNCED: &str = "synced";
const UNSYNCED: &str = "unsynced";

/// The property with the id of the cluster that the node has left for a recovery.
const FROZEN: &str = "frozen";

/// The property of a survivor that release `7c92d88c` has stopped. Such a node counts as frozen.
const OVERTAKEN: &str = "overtaken";

/// The property with the epoch of the cluster in which the node has exited as a former member.
const EVICTED_IN: &str = "evicted-in";

/// The property of an old node, with the addresses of the successor. The next start sets its files aside.
const OLD_NODE: &str = "old-node";

/// The property with those addresses afterwards.
const REJOIN: &str = "rejoin";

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

    /// Stores the commitment, together with a fetched `map` if there is one. Blocks for the disk.
    pub(super) fn store_commitment(
        &self,
        commitment: Option<Commitment>,
        map: Option<&ClusterMap>,
    ) -> Result<(), SnapshotError> {
        self.change_file(|file| (file.commitment, file.fetched_map) = (commitment, map.cloned()))
    }

    /// Stores a map that is ahead of the node's replica of the members group. Blocks for the disk.
    pub(super) fn store_fetched_map(&self, map: ClusterMap) -> Result<(), SnapshotError> {
        self.change_file(|file| file.fetched_map = Some(map))
    }

    /// The epoch of `shard` in the [fetched map](Self::store_fetched_map).
    pub(super) fn fetched_epoch(&self, shard: ShardId) -> Option<Epoch> {
        Some(self.file.lock().fetched_map.as_ref()?.shard_epoch(shard))
    }

    fn change_file(&self, change: impl FnOnce(&mut NodeFile)) -> Result<(), SnapshotError> {
        let mut file = self.file.lock();
        let mut changed = file.clone();
        change(&mut changed);
        changed.write(&self.journal)?;
        *file = changed;
        Ok(())
    }

    /// Keeps the node from starting at `addr` again. It would take over as soon as its original is down, and
    /// lack all that the original has acknowledged since the copy was made. Blocks for the disk.
    pub(super) fn mark_as_copy(&self, addr: &str) {
        let directory = self.journal.directory();
        if let Err(error) = directory.set_property(addresses::REFUSED_AT, addr) {
            tracing::warn!(%error, "cannot mark the data directory as a copy: do not start it again");
        }
    }

    /// Whether the node has left `cluster` for a recovery.
    pub(super) fn is_frozen(&self, cluster: ClusterId) -> bool {
        let property = |name| self.journal.directory().property(name);
        property(FROZEN) == Some(cluster.to_string()) || property(OVERTAKEN).is_some()
    }

    /// Records that the node has left `cluster`. The mark ends when the node has another cluster. Blocks for the disk.
    pub(super) fn mark_as_frozen(&self, cluster: ClusterId) -> io::Result<()> {
        let cluster = cluster.to_string();
        let changes = [(FROZEN, Some(cluster.as_str())), (OVERTAKEN, None)];
        self.journal.directory().change_properties(&changes)
    }

    /// Lets the next start set the files aside and join the nodes at `addresses`, or fails the journal. Blocks for the disk.
    pub(super) fn mark_as_old(&self, addresses: &str, successor: &ClusterMap) {
        let directory = self.journal.directory();
        if let Err(error) = directory.set_property(OLD_NODE, addresses) {
            self.journal.fail(error);
        } else if let Err(error) = self.store_fetched_map(successor.clone()) {
            tracing::warn!(%error, "the checkpoint will not show which of its keys the recovery has lost");
        }
    }

    /// Whether the node has exited as a former member.
    pub(super) fn is_evicted(&self) -> bool {
        self.journal.directory().property(EVICTED_IN).is_some()
    }

    /// Keeps the node from starting again: its own map may lack the eviction in this `epoch`. Blocks for the disk.
    pub(super) fn mark_as_evicted(&self, epoch: Epoch) {
        let directory = self.journal.directory();
        if let Err(error) = directory.set_property(EVICTED_IN, &epoch.to_string()) {
            tracing::warn!(%error, "cannot mark the data directory as a former member's: do not start it again");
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
