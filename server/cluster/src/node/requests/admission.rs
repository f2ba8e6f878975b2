//! Admission control: refuses writes for which a replica lacks the memory or the disk space.
//!
//! A follower cannot refuse what its leader has replicated. So the leader refuses a write if any
//! voter of the shard lacks the memory for it: a voter may hold more shards than the leader, or
//! have a lower limit. The leader learns the free memory of its peers once a second, so writes in
//! between may still exceed a peer's memory limit, but not its [headroom](crate::node::memory::PeerReport::headroom_at).
//! Unresponsive peers do not block writes.

use std::{collections::BTreeSet, iter, num::NonZeroU16, sync::Arc};

use tokio::sync::watch;
use trandb_database::{
    ceiling::{Booking, COPIES_PER_REQUEST, MARGIN_REQUEST_BYTES_MAX},
    log_space::reserve_divisor,
    memory::MemoryReport,
};
use trandb_engine::{Command, NodeRoom, Shard};
use trandb_storage::{DiskFull, Reservation};

use crate::{
    group::{RaftGroup, Role, StateMachine as _},
    ids::NodeId,
    node::{
        memory::{LocalMemory, PeerMemory},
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

    /// Returns the room that all voters have for the records of `command`, at a shard that is one of `shards`.
    pub(crate) fn outcome_room(
        &self,
        group: &RaftGroup<Replica>,
        command: &Command,
        shards: NonZeroU16,
    ) -> NodeRoom {
        let own = group.read_with(|replica| replica.shard().memory_use().outcomes);
        let mut room = (self.local_memory.budget.report()).outcome_room(command, own, shards);
        for (node, report) in &*self.peer_memory.read() {
            if report.has_full_outcomes && group.status().membership.is_voter(*node) {
                let mut peer = MemoryReport::default();
                (peer.limit, peer.used.stored) = (report.usage.limit, report.usage.used);
                peer.used.outcomes = peer.outcomes_max().max(own);
                room.retained =
                    (room.retained).min(peer.outcome_room(command, own, shards).retained);
            }
        }
        room
    }

    fn has_full_peer(&self, group: &RaftGroup<Replica>) -> bool {
        let is_voter = |node: &NodeId| group.status().membership.is_voter(*node);
        self.full_disks.borrow().iter().any(is_voter)
    }

    /// Checks that every voter of a shard has the memory for `command`, and books its copies at the followers.
    pub(crate) fn book(
        &self,
        group: &RaftGroup<Replica>,
        command: &Command,
    ) -> Result<Booking, RouteError> {
        let mut size = Shard::command_bytes(command) as u64;
        if command.deletes_ranges() {
            let work = group.read_with(|replica| replica.shard().deletion_work(command));
            size += (work / COPIES_PER_REQUEST).min(MARGIN_REQUEST_BYTES_MAX);
        }
        size = booked_size(command, size);
        if Shard::appended_keys(command).next().is_some() {
            size += group.read_with(|replica| replica.shard().copied_bytes(command));
        }
        // The exact growth and the voters take lookups, so upper bounds come first.
        let upper_bound = self.book_at(|_| true, size, Shard::growth_max(command), 0);
        upper_bound.or_else(|_| {
            let status = group.status();
            let growth = group.read_with(|replica| replica.shard().growth(command));
            let excess = self.local_memory.budget.excess_for(command);
            let is_voter = |node| status.membership.is_voter(node);
            let booked = self.book_at(is_voter, size, growth, excess);
            // Only the leader knows the current voters.
            booked.map_err(|error| match status.role {
                Role::Leader => RouteError::Failed(error),
                _ => RouteError::NotLeader(group.leader()),
            })
        })
    }

    fn book_at(
        &self,
        is_voter: impl Fn(NodeId) -> bool,
        size: u64,
        growth: u64,
        excess: u64,
    ) -> Result<Booking, RequestError> {
        let (peers, stored) = (self.peer_memory.read(), self.local_memory.stored());
        let voters = || peers.iter().filter(|(node, _)| is_voter(**node));
        let usages = iter::once(self.local_memory.usage()).chain(voters().map(|(_, it)| it.usage));
        let free = |it: &MemoryUsage| it.limit.saturating_add(excess).saturating_sub(it.used);
        let fullest = usages.min_by_key(free).expect("this node");
        let ceiling = self.local_memory.budget.ceiling();
        if growth > free(&fullest) || ceiling.is_too_near_for(size) {
            let MemoryUsage { limit, used } = fullest;
            return Err(RequestError::MemoryFull { limit, used });
        }
        let headrooms = voters().map(|(_, peer)| peer.headroom_at(stored));
        let headroom = headrooms.min().unwrap_or(u64::MAX);
        let unclaimed = free(&fullest).saturating_sub(ceiling.proposed_bytes());
        let fits = growth <= unclaimed.min(headroom).min(ceiling.headroom());
        let booking = ceiling.book_for_followers(size, headroom);
        // Other requests may end, and the next reports may show more room.
        booking.filter(|_| fits).ok_or(RequestError::Overloaded)
    }
}

/// The size with which a `command` of `bytes` is booked. One without values must fit even at the ceiling, so that
/// deletions go on.
pub(crate) fn booked_size(command: &Command, bytes: u64) -> u64 {
    if Shard::writes_values(command) {
        bytes
    } else {
        bytes.min(MARGIN_REQUEST_BYTES_MAX)
    }
}
