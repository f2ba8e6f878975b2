//! Admission control: refuses writes for which a replica lacks the memory or the disk space.
//!
//! A follower cannot refuse what its leader has replicated. So the leader refuses a write if any
//! voter of the shard lacks the memory for it: a voter may hold more shards than the leader, or
//! have a lower limit. The leader learns the free memory of its peers once a second, so writes in
//! between may still exceed it. Unresponsive peers do not block writes.

use std::{collections::BTreeSet, sync::Arc};

use tokio::sync::watch;
use trandb_engine::{Command, Shard};
use trandb_storage::{DiskFull, Reservation};

use crate::{
    group::{Group as _, RaftGroup, Role, StateMachine as _},
    ids::NodeId,
    limits::{COMMAND_RESERVE_DIVISOR, VALUE_RESERVE_DIVISOR},
    node_health::MemoryUsage,
};

use super::{
    memory::{LocalMemory, PeerMemory},
    replica::Replica,
    shard_request::{RequestError, RouteError},
};

/// Refuses writes for which a replica lacks the memory or the disk space.
pub(super) struct AdmissionControl {
    pub(super) local_memory: Arc<LocalMemory>,
    pub(super) peer_memory: Arc<PeerMemory>,
    /// The peers whose disks are full.
    pub(super) full_disks: watch::Receiver<BTreeSet<NodeId>>,
}

impl AdmissionControl {
    /// Reserves space for `command` on this node's disk, if it has one. Refuses values as soon as any
    /// voter's journal has begun its last segment, which leaves the rest of it to elections and deletes.
    pub(super) async fn reserve_disk<'a>(
        &self,
        group: &'a RaftGroup<Replica>,
        command: &Command,
    ) -> Result<Option<Reservation<'a>>, DiskFull> {
        let writes_values = Shard::writes_values(command);
        if writes_values && self.has_full_voter(group) {
            return Err(DiskFull);
        }
        let Some(store) = group.store() else {
            return Ok(None);
        };
        let divisor = if writes_values {
            VALUE_RESERVE_DIVISOR
        } else {
            COMMAND_RESERVE_DIVISOR
        };
        store
            .reserve(Shard::command_bytes(command), divisor)
            .await
            .map(Some)
    }

    fn has_full_voter(&self, group: &RaftGroup<Replica>) -> bool {
        let is_voter = |node: &NodeId| group.status().membership.is_voter(*node);
        group
            .store()
            .is_some_and(|store| store.journal().is_disk_full())
            || self.full_disks.borrow().iter().any(is_voter)
    }

    /// Checks that every voter of a shard has the memory for `command`.
    pub(super) fn check(
        &self,
        group: &RaftGroup<Replica>,
        command: &Command,
    ) -> Result<(), RouteError> {
        let local = self.local_memory.usage();
        let available = local.available().min(self.peer_memory.least_available());
        // The exact growth takes a lookup, so an upper bound comes first.
        if Shard::growth_max(command) <= available {
            return Ok(());
        }
        let growth = group.read_with(|replica| replica.shard().growth(command));
        if growth <= available {
            return Ok(());
        }
        let status = group.status();
        let is_voter = |node| status.membership.is_voter(node);
        let full = if growth > local.available() {
            local
        } else if let Some(full) = self.peer_memory.find_full(growth, is_voter) {
            full
        } else {
            return Ok(());
        };
        // Only the leader knows the current voters.
        if status.role != Role::Leader {
            return Err(RouteError::NotLeader(group.leader()));
        }
        let MemoryUsage { limit, used } = full;
        Err(RouteError::Failed(RequestError::MemoryFull { limit, used }))
    }
}
