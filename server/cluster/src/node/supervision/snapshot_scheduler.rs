//! Keeps the journal short: writes a snapshot file of the group that needs its oldest records. Also writes checkpoints.

use std::{sync::Arc, time::Duration};

use trandb_storage::{Journal, SnapshotError};

use crate::{
    ids::GroupId,
    node::{
        context::Context,
        lifecycle::Phase,
        replicas::{checkpoints::stored_end, slot::ReplicaSlot},
    },
};

/// Delay after a replica was too busy for a snapshot.
const BUSY_DELAY: Duration = Duration::from_millis(100);

/// Time between two updates of the checkpoints.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

/// Delay after a failed snapshot.
const RETRY_DELAY: Duration = Duration::from_secs(10);

impl Context {
    /// Writes snapshot files, one at a time, until the node stops.
    pub(in crate::node) async fn write_snapshots(self: Arc<Self>, journal: Arc<Journal>) {
        loop {
            let stream = tokio::select! {
                biased;
                _ = self.lifecycle.reached(Phase::Stopping) => return,
                stream = journal.wait_snapshot_due() => stream,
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

    /// Writes the checkpoints that are requested, and lists all of them, until the node stops.
    pub(in crate::node) async fn keep_checkpoints(self: Arc<Self>, journal: Arc<Journal>) {
        let groups = &self.groups;
        while !self.lifecycle.is_stopping() {
            let replicas = groups.replicas().filter_map(|it| stored_end(&it));
            (groups.checkpoints.update(Arc::clone(&journal), replicas)).await;
            self.lifecycle.next_round(CHECKPOINT_INTERVAL).await;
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
                self.factory.stores[usize::from(group.0)]
                    .write_empty_snapshot()
                    .await
            }
        }
    }
}
