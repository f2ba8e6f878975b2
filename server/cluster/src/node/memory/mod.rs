//! Memory of this node and of its peers.

pub(super) mod headroom;
pub(super) mod incoming_shards;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use trandb_database::{ceiling::Ceiling, memory::MemoryBudget};

use self::headroom::Headrooms;
use crate::{ids::NodeId, node_health::MemoryUsage};

/// The memory of this node.
#[derive(Debug)]
pub(crate) struct LocalMemory {
    pub(crate) budget: Arc<MemoryBudget>,
    /// Bytes [reserved](crate::node::memory::incoming_shards) for shards that move here.
    reserved: AtomicU64,
}

impl LocalMemory {
    /// Creates the account of a node with `limit` bytes, all of them free.
    pub(crate) fn new(ceiling: Arc<Ceiling>, limit: u64) -> Self {
        Self {
            budget: Arc::new(MemoryBudget::under(ceiling, limit)),
            reserved: AtomicU64::new(0),
        }
    }

    pub(crate) fn set_reserved(&self, bytes: u64) {
        self.reserved.store(bytes, Ordering::Relaxed);
    }

    /// Bytes that the shards of this node hold.
    pub(crate) fn stored(&self) -> u64 {
        self.budget.used()
    }

    /// Memory of this node's shards, the reserved part included.
    pub(crate) fn usage(&self) -> MemoryUsage {
        MemoryUsage {
            limit: self.budget.effective_limit(),
            used: self.stored() + self.reserved.load(Ordering::Relaxed),
        }
    }
}

/// The last reported memory of every peer.
#[derive(Debug)]
pub(crate) struct PeerMemory {
    by_node: Mutex<BTreeMap<NodeId, MemoryUsage>>,
    least_available: AtomicU64,
    pub(crate) headrooms: Headrooms,
    /// The peers whose budgets for outcomes are full.
    full_outcomes: Mutex<BTreeSet<NodeId>>,
}

impl Default for PeerMemory {
    fn default() -> Self {
        Self {
            by_node: Mutex::default(),
            least_available: AtomicU64::new(u64::MAX),
            headrooms: Headrooms::default(),
            full_outcomes: Mutex::default(),
        }
    }
}

impl PeerMemory {
    /// Records one round of probes: each peer, and its memory if it answered. The last report of an
    /// unresponsive peer counts until the peer is a suspect.
    pub(crate) fn update(
        &self,
        reports: impl Iterator<Item = (NodeId, Option<MemoryUsage>)>,
        suspects: &BTreeSet<NodeId>,
    ) {
        let mut all = self.by_node.lock();
        let before = std::mem::take(&mut *all);
        all.extend(reports.filter_map(|(node, report)| {
            let earlier = before.get(&node).filter(|_| !suspects.contains(&node));
            Some((node, report.or(earlier.copied())?))
        }));
        let least = all.values().map(|memory| memory.available()).min();
        let least = least.unwrap_or(u64::MAX);
        self.least_available.store(least, Ordering::Relaxed);
    }

    /// Returns the memory of a peer that lacks `growth` bytes, among those that satisfy `is_voter`.
    pub(crate) fn find_full(
        &self,
        growth: u64,
        is_voter: impl Fn(NodeId) -> bool,
    ) -> Option<MemoryUsage> {
        let all = self.by_node.lock();
        let mut full = all.iter().filter(|(_, memory)| growth > memory.available());
        full.find_map(|(node, memory)| is_voter(*node).then_some(*memory))
    }

    /// Records the peers whose budgets for outcomes were full in the last round of probes.
    pub(crate) fn set_full_outcomes(&self, peers: BTreeSet<NodeId>) {
        *self.full_outcomes.lock() = peers;
    }

    /// Returns the memory of a peer whose budget for outcomes is full, among those that satisfy `is_voter`.
    pub(crate) fn find_full_outcomes(
        &self,
        is_voter: impl Fn(NodeId) -> bool,
    ) -> Option<MemoryUsage> {
        let peer = self
            .full_outcomes
            .lock()
            .iter()
            .copied()
            .find(|peer| is_voter(*peer))?;
        self.all().get(&peer).copied()
    }

    /// The last reports of the peers that answer.
    pub(crate) fn all(&self) -> BTreeMap<NodeId, MemoryUsage> {
        self.by_node.lock().clone()
    }

    /// The smallest free memory of any peer. Most commands need no more than this check.
    pub(crate) fn least_available(&self) -> u64 {
        self.least_available.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: MemoryUsage = MemoryUsage {
        limit: 100,
        used: 120,
    };
    const HALF_FULL: MemoryUsage = MemoryUsage {
        limit: 100,
        used: 50,
    };

    #[test]
    fn fullest_responsive_voter_limits_writes() {
        let peers = PeerMemory::default();
        let update = |reports: [(u64, Option<MemoryUsage>); 2], suspects: &[u64]| {
            let reports = reports.map(|(node, report)| (NodeId(node), report));
            let suspects = suspects.iter().copied().map(NodeId).collect();
            peers.update(reports.into_iter(), &suspects);
            peers.least_available()
        };
        let any = |_| true;
        assert_eq!(peers.find_full(u64::MAX, any), None, "no reports yet");
        assert_eq!(update([(2, Some(HALF_FULL)), (3, Some(FULL))], &[]), 0);
        assert_eq!(peers.find_full(1, any), Some(FULL));
        assert_eq!(peers.find_full(0, any), None);
        let except_3 = |node| node != NodeId(3);
        assert_eq!(peers.find_full(50, except_3), None);
        assert_eq!(peers.find_full(51, except_3), Some(HALF_FULL));
        let late = [(2, Some(HALF_FULL)), (3, None)];
        assert_eq!(update(late, &[]), 0, "a single response may be late");
        assert_eq!(update(late, &[3]), 50);
        assert_eq!(update([(2, Some(HALF_FULL)), (4, None)], &[]), 50);
    }
}
