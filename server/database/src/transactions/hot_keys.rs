//! The keys on which requests of this process have lately met other transactions.
//!
//! Transactions on such keys go through the [gates](trandb_engine::Gate) of their shards. All others share
//! batches, which is cheaper. Keys that share a slot are confused, which costs only time.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use trandb_common::Key;
use trandb_engine::LogTime;

const SLOTS: usize = 4096;

/// The time for which a key stays hot.
const HOT_FOR: Duration = Duration::from_millis(250);

/// For each slot, the time until which its keys are hot.
#[derive(Debug)]
pub(super) struct HotKeys(Box<[AtomicU64]>);

impl Default for HotKeys {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl HotKeys {
    pub(super) fn insert(&self, key: &Key, now: LogTime) {
        self.slot(key)
            .store(now.after(HOT_FOR).0, Ordering::Relaxed);
    }

    pub(super) fn contains(&self, key: &Key, now: LogTime) -> bool {
        now.0 < self.slot(key).load(Ordering::Relaxed)
    }

    fn slot(&self, key: &Key) -> &AtomicU64 {
        let hash = twox_hash::XxHash3_64::oneshot_with_seed(1, key.as_bytes());
        &self.0[usize::try_from(hash % SLOTS as u64).expect("less than the slots")]
    }
}
