//! Admission control: refuses writes for which a replica lacks the memory or the disk space.
//!
//! A follower cannot refuse what its leader has replicated. So the leader refuses a write if any
//! voter of the shard lacks the memory for it: a voter may hold more shards than the leader, or
//! have a lower limit. The leader learns the free memory of its peers once a second, so writes in
//! between may still exceed it. Unresponsive peers do not block writes.

use std::{collections::BTreeSet, num::NonZeroU16, sync::Arc};

use tokio::sync::watch;
use trandb_database::{log_space::reserve_divisor, memory::MemoryReport};
use trandb_engine::{Command, NodeRoom, Shard};
use trandb_storage::{DiskFull, Reservation};

use super::shard_request::{RequestError, RouteError};
use crate::{
    group::{Group as _, RaftGroup, Role, StateMachine as _},
    ids::NodeId,
    node::{
        health::memory::{LocalMemory, PeerMemory},
        replicas::replica::Replica,
    },
    node_health::MemoryUsage,
};

/// Refuses writes for which a replica lacks the memory or the disk space.
pub(crate) struct AdmissionControl {
    pub(crate) local_memory: Arc<LocalMemory>,
    pub(crate) peer_memory: Arc<PeerMemory>,
    /// The peers whose disks are full.
    pub(crate) full_disks: watch::Receiver<BTreeSet<NodeId>>,
}

impl AdmissionControl {
    /// Reserves [space](trandb_database::log_space) for `command` on this node's disk, if it has one. Refuses
    /// values while the disk of any voter is full.
    pub(crate) async fn reserve_disk<'a>(
        &self,
        group: &'a RaftGroup<Replica>,
        command: &Command,
    ) -> Result<Option<Reservation<'a>>, DiskFull> {
        if Shard::writes_values(command) && self.has_full_peer(group) {
            return Err(DiskFull);
        }
        let Some(store) = group.store() else {
            return Ok(None);
        };
        let divisor = reserve_divisor(store.journal(), command)?;
        store
            .reserve(Shard::command_bytes(command), divisor)
            .await
            .map(Some)
    }

    /// Returns the room that all voters have for the records of the next command of a shard, which is one of `shards`.
    pub(crate) fn outcome_room(&self, group: &RaftGroup<Replica>, shards: NonZeroU16) -> NodeRoom {
        let own = group.read_with(|replica| replica.shard().memory_use().outcomes);
        let mut room = self.local_memory.budget.report().outcome_room(own, shards);
        let is_voter = |node| group.status().membership.is_voter(node);
        if let Some(MemoryUsage { limit, used }) = self.peer_memory.find_full_outcomes(is_voter) {
            let mut peer = MemoryReport {
                limit,
                ..MemoryReport::default()
            };
            (peer.used.stored, peer.used.outcomes) = (used, peer.outcomes_max().max(own));
            room.retained = room.retained.min(peer.outcome_room(own, shards).retained);
        }
        room
    }

    fn has_full_peer(&self, group: &RaftGroup<Replica>) -> bool {
        let is_voter = |node: &NodeId| group.status().membership.is_voter(*node);
        self.full_disks.borrow().iter().any(is_voter)
    }

    /// Checks that every voter of a shard has the memory for `command`.
    pub(crate) fn check(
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
