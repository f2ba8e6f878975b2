//! The splits that this node knows of.
//!
//! A node learns of a split from its replica of the parent, from the cluster map, or from the response of a node that
//! knows of it. So it knows all splits of a shard before it shows a reply of that shard to its caller.

use std::{
    num::NonZeroU16,
    sync::atomic::{AtomicU16, Ordering},
};

use trandb_engine::Layout;

/// The latest layout that this node knows to be decided. It only grows.
#[derive(Debug)]
pub(crate) struct KnownLayout {
    founding: Layout,
    count: AtomicU16,
}

impl KnownLayout {
    pub(crate) fn new(founding: NonZeroU16) -> Self {
        Self {
            founding: founding.into(),
            count: AtomicU16::new(founding.get()),
        }
    }

    pub(crate) fn get(&self) -> Layout {
        self.founding.with_count(self.count.load(Ordering::SeqCst))
    }

    /// Makes this a node that has not heard of any split yet.
    #[cfg(test)]
    pub(crate) fn forget_splits(&self) {
        self.count
            .store(self.founding.count().get(), Ordering::SeqCst);
    }

    /// Records that there are at least `count` shards.
    pub(crate) fn learn(&self, count: u16) {
        if count > self.count.load(Ordering::SeqCst) {
            self.count
                .fetch_max(count.min(Layout::COUNT_MAX), Ordering::SeqCst);
        }
    }
}
