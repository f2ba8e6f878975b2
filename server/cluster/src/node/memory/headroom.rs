//! The memory that the peers have left below their ceilings.
//!
//! A peer reports its headroom once a second, and clients can write more than that meanwhile. So this node assumes that
//! a peer's data has grown as much as its own since the report.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;

use crate::ids::NodeId;

/// The headroom of one peer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Headroom {
    /// As reported, in bytes.
    pub(crate) reported: u64,
    /// The data of this node before the report, in bytes.
    stored: u64,
}

impl Headroom {
    /// The estimate for the moment at which this node holds `stored` bytes.
    pub(crate) fn left(self, stored: u64) -> u64 {
        self.reported
            .saturating_sub(stored.saturating_sub(self.stored))
    }
}

/// The last reported headroom of every responsive peer.
#[derive(Debug)]
pub(crate) struct Headrooms {
    by_node: Mutex<BTreeMap<NodeId, Headroom>>,
    /// The least headroom, and the least data of this node before a report.
    least: [AtomicU64; 2],
}

impl Default for Headrooms {
    fn default() -> Self {
        Self {
            by_node: Mutex::default(),
            least: [u64::MAX; 2].map(AtomicU64::new),
        }
    }
}

impl Headrooms {
    /// Records one round of probes, before which this node held `stored` bytes. A peer that `is_late` keeps its report.
    pub(crate) fn update(
        &self,
        reports: impl Iterator<Item = (NodeId, u64)>,
        stored: u64,
        is_late: impl Fn(NodeId) -> bool,
    ) {
        let mut all = self.by_node.lock();
        all.retain(|node, _| is_late(*node));
        all.extend(reports.map(|(node, reported)| (node, Headroom { reported, stored })));
        let least = |field: fn(&Headroom) -> u64| all.values().map(field).min().unwrap_or(u64::MAX);
        self.least[0].store(least(|it| it.reported), Ordering::Relaxed);
        self.least[1].store(least(|it| it.stored), Ordering::Relaxed);
    }

    /// A lower bound for all peers. Most commands need no more than this check.
    pub(crate) fn least(&self) -> Headroom {
        let [reported, stored] = self.least.each_ref().map(|it| it.load(Ordering::Relaxed));
        Headroom { reported, stored }
    }

    /// The headroom of each peer.
    pub(crate) fn all(&self) -> BTreeMap<NodeId, Headroom> {
        self.by_node.lock().clone()
    }
}
