//! The splits that this node knows of.
//!
//! A node learns of a split from its replica of the parent, from the cluster map, or from the response of a node that
//! knows of it. So it knows all splits of a shard before it shows a reply of that shard to its caller.
//!
//! The first split of a single shard may bring patterns. Each source tells them together with the number of shards, so
//! no node knows of that split without them.

use std::sync::{
    OnceLock,
    atomic::{AtomicU16, Ordering},
};

use trandb_common::Partitioning;
use trandb_database::shards::founding_layout;
use trandb_engine::Layout;

/// The latest layout that this node knows to be decided. It only grows.
#[derive(Debug)]
pub(crate) struct KnownLayout {
    founding: Layout,
    /// The founding shards with the patterns of the splits. It is set before `count` grows.
    split: OnceLock<Layout>,
    count: AtomicU16,
}

impl KnownLayout {
    pub(crate) fn new(founding: Layout) -> Self {
        Self {
            founding,
            split: OnceLock::new(),
            count: AtomicU16::new(founding.count().get()),
        }
    }

    pub(crate) fn get(&self) -> Layout {
        let count = self.count.load(Ordering::SeqCst);
        let split = self.split.get().map(|layout| layout.with_count(count));
        split
            .filter(|layout| layout.has_split())
            .unwrap_or(self.founding)
    }

    /// The layout of the cluster's plan, which every member knows.
    pub(crate) fn founding(&self) -> Layout {
        self.founding
    }

    /// Makes this a node that has not heard of any split yet.
    #[cfg(feature = "testing")]
    pub(crate) fn forget_splits(&self) {
        self.count
            .store(self.founding.count().get(), Ordering::SeqCst);
    }

    /// Records that there are at least `count` shards, which have split by `partitioning`.
    pub(crate) fn learn(&self, count: u16, partitioning: &Partitioning) {
        if count > self.count.load(Ordering::SeqCst) {
            self.split
                .get_or_init(|| founding_layout(self.founding.count(), partitioning));
            self.count
                .fetch_max(count.min(Layout::COUNT_MAX), Ordering::SeqCst);
        }
    }
}
