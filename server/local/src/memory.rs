//! The memory limit.
//!
//! It applies to the entries of all shards, by the engine's size estimate. It is lower than the
//! machine's memory, because the allocator, connections and bodies in flight need memory too.

use std::{cmp::Ordering as CmpOrdering, sync::atomic::Ordering};

use trandb_database::{change_log_bytes::ChangeLogBytes, sync::AtomicU64};

/// The bytes stored and their limit.
#[derive(Debug)]
pub struct MemoryBudget {
    used: AtomicU64,
    limit: u64,
    /// They do not count against the limit.
    pub(crate) change_logs: ChangeLogBytes,
}

impl MemoryBudget {
    /// Creates a budget with nothing used. `limit` is in bytes.
    pub fn new(limit: u64) -> Self {
        Self {
            used: AtomicU64::new(0),
            limit,
            change_logs: ChangeLogBytes::default(),
        }
    }

    /// Returns the limit in bytes.
    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// Returns the used bytes.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns whether `growth` more bytes fit.
    ///
    /// The check and [`adjust`](Self::adjust) are separate steps. Concurrent commands in different
    /// shards may together exceed the limit, by at most one value each.
    pub fn has_room(&self, growth: u64) -> bool {
        self.used().saturating_add(growth) <= self.limit
    }

    /// Updates the count after a shard's size has changed from `before` to `after` bytes.
    pub fn adjust(&self, before: u64, after: u64) {
        match after.cmp(&before) {
            // Skips the write, which would invalidate the cache line of every other core.
            CmpOrdering::Equal => {}
            CmpOrdering::Greater => {
                self.used.fetch_add(after - before, Ordering::Relaxed);
            }
            CmpOrdering::Less => {
                self.used.fetch_sub(before - after, Ordering::Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_budget_enforces_its_limit() {
        let memory = MemoryBudget::new(100);
        memory.adjust(0, 60);
        assert!(memory.has_room(40));
        assert!(!memory.has_room(41));
        memory.adjust(60, 10);
        assert_eq!(memory.used(), 10);
        assert!(memory.has_room(90));
        assert!(!memory.has_room(u64::MAX), "no overflow");
    }
}
