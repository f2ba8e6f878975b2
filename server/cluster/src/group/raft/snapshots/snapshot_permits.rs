//! Limits the number of concurrent snapshots of a node.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A node sends at most one snapshot at a time and receives at most one, over all of its groups.
/// Concurrent snapshots would need more memory and finish no sooner. Clones share the same permits.
#[derive(Debug, Clone)]
pub struct SnapshotPermits {
    send: Arc<Semaphore>,
    receive: Arc<Semaphore>,
}

/// Blocks other snapshots in the same direction until it is dropped.
pub(in crate::group::raft) type SnapshotPermit = OwnedSemaphorePermit;

impl Default for SnapshotPermits {
    fn default() -> Self {
        Self {
            send: Arc::new(Semaphore::new(1)),
            receive: Arc::new(Semaphore::new(1)),
        }
    }
}

impl SnapshotPermits {
    /// Waits until this node sends no other snapshot. Permits are granted in order of arrival.
    pub(super) async fn acquire_send(&self) -> SnapshotPermit {
        let permit = Arc::clone(&self.send).acquire_owned().await;
        permit.expect("the semaphore is never closed")
    }

    /// Returns `None` if this node is receiving another snapshot.
    pub(super) fn try_acquire_receive(&self) -> Option<SnapshotPermit> {
        Arc::clone(&self.receive).try_acquire_owned().ok()
    }
}
