//! Memory of this node and of its peers.

pub(super) mod incoming_shards;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::RwLock;
use trandb_database::{ceiling::Ceiling, memory::MemoryBudget};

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

/// The last report of every responsive peer.
pub(crate) type PeerMemory = RwLock<BTreeMap<NodeId, PeerReport>>;

/// The memory that a peer has reported. It does so once a second.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerReport {
    pub(crate) usage: MemoryUsage,
    /// The memory that is left below its ceiling, in bytes.
    pub(crate) headroom: u64,
    /// Whether its budget for outcomes is full.
    pub(crate) has_full_outcomes: bool,
    /// The data of this node before the report, in bytes.
    pub(crate) stored_here: u64,
}

impl PeerReport {
    /// Estimates the headroom for the moment at which this node holds `stored` bytes. Clients can write more than the
    /// headroom between two reports, so the peer's data is assumed to have grown as much as that of this node.
    pub(crate) fn headroom_at(&self, stored: u64) -> u64 {
        let growth = stored.saturating_sub(self.stored_here);
        self.headroom.saturating_sub(growth)
    }
}

/// Records one round of probes: each peer, with its report if it has answered. The last report of an unresponsive peer
/// counts until the peer is a suspect.
pub(crate) fn record_round<R>(
    all: &mut BTreeMap<NodeId, R>,
    reports: impl Iterator<Item = (NodeId, Option<R>)>,
    suspects: &BTreeSet<NodeId>,
) {
    let mut earlier = std::mem::take(all);
    earlier.retain(|node, _| !suspects.contains(node));
    all.extend(
        reports.filter_map(|(node, report)| Some((node, report.or(earlier.remove(&node))?))),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_of_a_silent_peer_counts_until_it_is_a_suspect() {
        let mut all = BTreeMap::new();
        let mut round = |reports: [(u64, Option<char>); 2], suspects: &[u64]| {
            let reports = reports.map(|(node, report)| (NodeId(node), report));
            let suspects = suspects.iter().copied().map(NodeId).collect();
            record_round(&mut all, reports.into_iter(), &suspects);
            all.values().collect::<String>()
        };
        assert_eq!(round([(2, Some('a')), (3, Some('b'))], &[]), "ab");
        assert_eq!(round([(2, Some('c')), (3, None)], &[]), "cb");
        assert_eq!(round([(2, None), (3, None)], &[3]), "c");
        assert_eq!(round([(3, Some('d')), (4, None)], &[]), "d");
    }
}
