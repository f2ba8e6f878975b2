//! Admission control: refuses writes for which a replica lacks the memory or the disk space.
//!
//! A follower cannot refuse what its leader has replicated. So the leader refuses a write if any
//! voter of the shard lacks the memory for it: a voter may hold more shards than the leader, or
//! have a lower limit. The leader learns the free memory of its peers once a second, so writes in
//! between may still exceed a peer's memory limit, but not its [headroom](crate::node::health::headroom). Unresponsive peers do not block writes.

use std::{collections::BTreeSet, num::NonZeroU16, sync::Arc};

use tokio::sync::watch;
use trandb_database::{
    ceiling::COPIES_PER_REQUEST, log_space::reserve_divisor, memory::MemoryReport,
};
use trandb_engine::{Command, NodeRoom, Shard};
use trandb_storage::{DiskFull, Reservation};

use crate::{
    group::{Group as _, RaftGroup, Role, StateMachine as _},
    ids::NodeId,
    limits::FORWARD_WINDOW_FROM_BYTES,
    node::{
        memory::{LocalMemory, PeerMemory, headroom::Headroom},
        messages::request_error::{RequestError, RouteError},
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
        let (stored, copies) = (self.local_memory.stored(), copy_bytes(command));
        let own_headroom = self.local_memory.budget.ceiling().headroom();
        let headroom = own_headroom.min(self.peer_memory.headrooms.least().left(stored));
        let fits = |growth: u64| growth <= available && growth.max(copies) <= headroom;
        // The exact growth takes a lookup, so an upper bound comes first.
        if fits(Shard::growth_max(command)) {
            return Ok(());
        }
        let growth = group.read_with(|replica| replica.shard().growth(command));
        if fits(growth) {
            return Ok(());
        }
        let status = group.status();
        let is_voter = |node| status.membership.is_voter(node);
        let is_short = |(node, headroom): (NodeId, Headroom)| {
            is_voter(node) && growth.max(copies) > headroom.left(stored)
        };
        let full = (growth > local.available()).then_some(local);
        let error = match full.or_else(|| self.peer_memory.find_full(growth, is_voter)) {
            Some(MemoryUsage { limit, used }) => RequestError::MemoryFull { limit, used },
            // Other requests may end, and the next reports may show more room.
            None if copies > own_headroom
                || self.peer_memory.headrooms.all().into_iter().any(is_short) =>
            {
                RequestError::Overloaded
            }
            None => return Ok(()),
        };
        // Only the leader knows the current voters.
        if status.role != Role::Leader {
            return Err(RouteError::NotLeader(group.leader()));
        }
        Err(RouteError::Failed(error))
    }
}

/// The memory that each voter needs while it replicates `command`, in bytes. The margin covers small commands,
/// and those without values, so that deletes go on.
fn copy_bytes(command: &Command) -> u64 {
    match Shard::command_bytes(command) {
        bytes @ FORWARD_WINDOW_FROM_BYTES.. if Shard::writes_values(command) => {
            bytes as u64 * COPIES_PER_REQUEST
        }
        _ => 0,
    }
}
