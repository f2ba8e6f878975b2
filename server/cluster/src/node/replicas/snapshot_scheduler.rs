//! Keeps the journal short: writes a snapshot file of the group that needs its oldest records.

use std::{sync::Arc, time::Duration};

use trandb_storage::{Journal, SnapshotError};

use super::{groups::Groups, slot::ReplicaSlot};
use crate::{
    group::GroupStore,
    ids::GroupId,
    node::lifecycle::{Lifecycle, Phase},
};

/// Delay after a replica was too busy for a snapshot.
const BUSY_DELAY: Duration = Duration::from_millis(100);

/// Delay after a failed snapshot.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Writes snapshot files, one at a time, until the node stops.
pub(crate) struct SnapshotScheduler {
    pub(crate) groups: Arc<Groups>,
    pub(crate) journal: Arc<Journal>,
    /// The streams of all groups, by id.
    pub(crate) stores: Vec<Arc<GroupStore>>,
    pub(crate) lifecycle: Arc<Lifecycle>,
}

impl SnapshotScheduler {
    pub(crate) async fn run(self) {
        loop {
            let stream = tokio::select! {
                biased;
                _ = self.lifecycle.reached(Phase::Stopping) => return,
                stream = self.journal.wait_snapshot_due() => stream,
            };
            let group = GroupId(u16::try_from(stream.0).expect("a stream is the id of a group"));
            let delay = match self.write_snapshot(group).await {
                Ok(true) => {
                    tracing::debug!(%group, "snapshot written");
                    continue;
                }
                Ok(false) => BUSY_DELAY,
                Err(error) => {
                    tracing::warn!(%group, %error, "no snapshot was written: the log grows");
                    RETRY_DELAY
                }
            };
            tokio::time::sleep(delay).await;
        }
    }

    async fn write_snapshot(&self, group: GroupId) -> Result<bool, SnapshotError> {
        // The old release must still be able to read the directory.
        if self.groups.awaits_upgrade() {
            return Ok(false);
        }
        let Some(shard) = group.shard() else {
            return self.groups.members_group().write_snapshot().await;
        };
        match self.groups.slot(shard).and_then(ReplicaSlot::replica) {
            Some(replica) => replica.write_snapshot().await,
            None => {
                self.stores[usize::from(group.0)]
                    .write_empty_snapshot()
                    .await
            }
        }
    }
}
