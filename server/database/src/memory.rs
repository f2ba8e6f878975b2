//! The account of a node's memory: what all its shards use, and for what they have room.
//!
//! | budget | size | beyond it |
//! |---|---|---|
//! | stored data | the memory limit | writes that grow are refused |
//! | outcomes with a client's id | an eighth of the limit, within it | further such transactions are refused |
//! | records of other transactions | the free memory, and a reserve | further such transactions are refused |
//! | old values of snapshots | a sixteenth of the limit, beside it | the oldest snapshot is lost |
//!
//! Outcomes and old values are *pools*. A busy shard may fill a pool alone. Every other shard still gets an equal share
//! of it, so one shard cannot stop the others. The node thus holds less than twice a pool, however many shards it has.
//!
//! The sizes are the engine's estimates. The limit is lower than the machine's memory, because the allocator,
//! connections and bodies in flight need memory too.

use std::{
    num::NonZeroU16,
    sync::{
        Arc,
        atomic::{self, Ordering},
    },
};

use trandb_common::limits::OUTCOME_RESERVE_BYTES;
use trandb_engine::{MemoryUse, OutcomeRoom, RetainedRoom, Shard};

use crate::sync::AtomicU64;

/// The fraction of the memory limit that is the pool for outcomes.
pub(crate) const OUTCOME_DIVISOR: u64 = 8;

/// The fraction that is the pool for old values.
const OLD_VALUE_DIVISOR: u64 = 16;

/// The fraction that short-lived records may take while the memory is full, if it exceeds [`OUTCOME_RESERVE_BYTES`].
const SHORT_LIVED_DIVISOR: u64 = 32;

/// The least memory that aborts by id have beyond the pool for outcomes, in bytes.
const ABORT_RESERVE_BYTES_MIN: u64 = 1024 * 1024;

/// The memory of a node's shards, and its limit.
#[derive(Debug)]
pub struct MemoryBudget {
    limit: u64,
    stored: AtomicU64,
    // No schedule of shuttle depends on the other counts.
    outcomes: atomic::AtomicU64,
    short_lived: atomic::AtomicU64,
    old_values: atomic::AtomicU64,
    change_logs: atomic::AtomicU64,
    catch_up: atomic::AtomicU64,
}

/// The figures of a [`MemoryBudget`], in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryReport {
    /// The memory of all shards.
    pub used: MemoryUse,
    /// The memory of a shard that is being received.
    pub catch_up: u64,
    /// The memory limit.
    pub limit: u64,
}

impl MemoryReport {
    /// The pool for outcomes.
    pub fn outcomes_max(&self) -> u64 {
        self.limit / OUTCOME_DIVISOR
    }

    /// The pool for old values.
    pub fn old_values_max(&self) -> u64 {
        self.limit / OLD_VALUE_DIVISOR
    }

    /// Whether the shards that have their share refuse further outcomes.
    pub fn has_full_outcomes(&self) -> bool {
        self.used.outcomes > 0 && self.used.outcomes >= self.outcomes_max()
    }

    /// The room of a shard that has `own` bytes of outcomes, in a database of `shards`.
    pub fn outcome_room(&self, own: u64, shards: NonZeroU16) -> OutcomeRoom {
        let is_full = self.used.stored >= self.limit;
        // Outcomes may exceed a full limit, so that deletes go on. The shares would double that excess.
        let fits = |pool: u64| {
            self.used.outcomes < pool || (!is_full && own < pool / u64::from(shards.get()))
        };
        let pool = self.outcomes_max();
        let levels = [
            (pool / 2, RetainedRoom::Results),
            (pool, RetainedRoom::Outcomes),
            (
                pool + (pool / 4).max(ABORT_RESERVE_BYTES_MIN),
                RetainedRoom::AbortsById,
            ),
        ];
        let level = levels.into_iter().find(|(pool, _)| fits(*pool));
        let reserve = (self.limit / SHORT_LIVED_DIVISOR).max(OUTCOME_RESERVE_BYTES);
        OutcomeRoom {
            retained: level.map_or(RetainedRoom::Nothing, |(_, room)| room),
            short_lived: !is_full || self.used.short_lived < reserve,
        }
    }

    /// The bytes that the old values of a shard may take, if it has `own` bytes of them.
    pub fn old_value_room(&self, own: u64, shards: NonZeroU16) -> u64 {
        let (pool, elsewhere) = (
            self.old_values_max(),
            self.used.old_values.saturating_sub(own),
        );
        pool.saturating_sub(elsewhere)
            .max(pool / u64::from(shards.get()))
    }
}

/// Changes a count by the difference. The sum wraps around when `after` is smaller, which subtracts.
fn adjust(count: &atomic::AtomicU64, before: u64, after: u64) {
    // A write would invalidate the cache line of every other core.
    if after != before {
        count.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }
}

impl MemoryBudget {
    /// Creates a budget with nothing used. `limit` is in bytes.
    pub fn new(limit: u64) -> Self {
        Self {
            limit,
            stored: AtomicU64::new(0),
            outcomes: atomic::AtomicU64::default(),
            short_lived: atomic::AtomicU64::default(),
            old_values: atomic::AtomicU64::default(),
            change_logs: atomic::AtomicU64::default(),
            catch_up: atomic::AtomicU64::default(),
        }
    }

    /// Returns the limit in bytes.
    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// Returns the bytes that count against the limit.
    pub fn used(&self) -> u64 {
        self.stored.load(Ordering::Relaxed)
    }

    /// Returns all figures.
    pub fn report(&self) -> MemoryReport {
        let load = |count: &atomic::AtomicU64| count.load(Ordering::Relaxed);
        let used = MemoryUse {
            stored: self.used(),
            outcomes: load(&self.outcomes),
            short_lived: load(&self.short_lived),
            old_values: load(&self.old_values),
            change_log: load(&self.change_logs),
        };
        MemoryReport {
            used,
            catch_up: load(&self.catch_up),
            limit: self.limit,
        }
    }

    /// Returns an upper bound of the size of new snapshots of all shards, for the disk's reserve.
    pub fn snapshot_bytes(&self) -> u64 {
        let change_logs = self.change_logs.load(Ordering::Relaxed);
        self.used() + change_logs.min(Shard::SNAPSHOT_CHANGE_BYTES_MAX)
    }

    /// Returns whether `growth` more bytes fit.
    ///
    /// The check and [`record`](Self::record) are separate steps. Concurrent commands in different
    /// shards may together exceed the limit, by at most one value each.
    pub fn has_room(&self, growth: u64) -> bool {
        self.used().saturating_add(growth) <= self.limit
    }

    /// Returns the room for the records of the next command of `shard`, which is one of `shards`.
    pub fn outcome_room(&self, shard: &Shard, shards: NonZeroU16) -> OutcomeRoom {
        self.report()
            .outcome_room(shard.memory_use().outcomes, shards)
    }

    /// Runs `change` on `shard`, which is one of `shards`, within its room for old values. Counts the memory that this
    /// takes or frees.
    pub fn track<R>(
        &self,
        shard: &mut Shard,
        shards: NonZeroU16,
        change: impl FnOnce(&mut Shard) -> R,
    ) -> R {
        let before = shard.memory_use();
        if shard.keeps_old_values() {
            shard.limit_old_values(self.report().old_value_room(before.old_values, shards));
        }
        let changed = change(shard);
        self.record(before, shard.memory_use());
        changed
    }

    /// Updates the counts after the memory of a shard has changed. A shard that comes or goes has the default.
    pub fn record(&self, before: MemoryUse, after: MemoryUse) {
        if after.stored != before.stored {
            self.stored
                .fetch_add(after.stored.wrapping_sub(before.stored), Ordering::Relaxed);
        }
        adjust(&self.outcomes, before.outcomes, after.outcomes);
        adjust(&self.short_lived, before.short_lived, after.short_lived);
        adjust(&self.old_values, before.old_values, after.old_values);
        adjust(&self.change_logs, before.change_log, after.change_log);
    }
}

/// The memory of a shard that a node receives for a catch-up. It counts until this is dropped.
#[derive(Debug)]
pub struct CatchUpCharge {
    budget: Arc<MemoryBudget>,
    bytes: u64,
}

impl CatchUpCharge {
    /// Creates an empty charge.
    pub fn new(budget: Arc<MemoryBudget>) -> Self {
        Self { budget, bytes: 0 }
    }

    /// Records that the shard now takes `bytes`.
    pub fn set(&mut self, bytes: u64) {
        adjust(&self.budget.catch_up, self.bytes, bytes);
        self.bytes = bytes;
    }

    /// Returns whether the free memory has room for the shard.
    pub fn fits(&self) -> bool {
        self.budget.has_room(self.bytes)
    }
}

impl Drop for CatchUpCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;
    const SHARDS: NonZeroU16 = NonZeroU16::new(16).expect("not zero");

    /// A node with a pool of 32 MiB for outcomes, and one of 16 MiB for old values.
    fn node(used: MemoryUse) -> MemoryReport {
        MemoryReport {
            used,
            catch_up: 0,
            limit: 256 * MIB,
        }
    }

    #[test]
    fn counts_follow_their_shards() {
        let memory = Arc::new(MemoryBudget::new(100));
        let used = |n| MemoryUse {
            stored: 10 * n,
            outcomes: n,
            short_lived: 2 * n,
            old_values: 3 * n,
            change_log: 4 * n,
        };
        memory.record(MemoryUse::default(), used(6));
        assert_eq!(
            [40, 41, u64::MAX].map(|growth| memory.has_room(growth)),
            [true, false, false]
        );
        memory.record(used(6), used(1));
        assert_eq!(
            (memory.report().used, memory.snapshot_bytes()),
            (used(1), 14)
        );

        let mut charge = CatchUpCharge::new(Arc::clone(&memory));
        for (bytes, fits) in [(90, true), (91, false)] {
            charge.set(bytes);
            assert_eq!((memory.report().catch_up, charge.fits()), (bytes, fits));
        }
        drop(charge);
        assert_eq!(memory.report().catch_up, 0);
    }

    #[test]
    fn busy_shard_fills_the_pool_for_outcomes_and_leaves_the_shares() {
        use RetainedRoom::{AbortsById, Nothing, Outcomes, Results};
        for (outcomes, own, stored, expected) in [
            (16 * MIB - 1, 16 * MIB - 1, 0, Results),
            (16 * MIB, 16 * MIB, 0, Outcomes),
            (32 * MIB - 1, 30 * MIB, 0, Outcomes),
            (32 * MIB, 30 * MIB, 0, AbortsById),
            (40 * MIB - 1, 30 * MIB, 0, AbortsById),
            (40 * MIB, 30 * MIB, 0, Nothing),
            (40 * MIB, MIB - 1, 0, Results),
            (40 * MIB, 2 * MIB - 1, 0, Outcomes),
            (40 * MIB, 2 * MIB, 0, AbortsById),
            (40 * MIB, 0, 256 * MIB, Nothing),
            (31 * MIB, 0, 256 * MIB, Outcomes),
        ] {
            let node = node(MemoryUse {
                stored,
                outcomes,
                ..MemoryUse::default()
            });
            assert_eq!(
                node.outcome_room(own, SHARDS).retained,
                expected,
                "{outcomes}, {own}"
            );
            assert_eq!(node.has_full_outcomes(), outcomes >= 32 * MIB);
        }
    }

    #[test]
    fn short_lived_records_take_the_free_memory_and_a_reserve() {
        for (stored, short_lived, fits) in [(255, 200, true), (256, 7, true), (256, 8, false)] {
            let used = MemoryUse {
                stored: stored * MIB,
                short_lived: short_lived * MIB,
                ..MemoryUse::default()
            };
            assert_eq!(
                node(used).outcome_room(0, SHARDS).short_lived,
                fits,
                "{used:?}"
            );
        }
    }

    #[test]
    fn shard_gets_the_rest_of_the_pool_for_old_values_or_its_share() {
        for (all, own, room) in [(3, 3, 16), (10, 3, 9), (16, 0, 1), (30, 16, 2)] {
            let node = node(MemoryUse {
                old_values: all * MIB,
                ..MemoryUse::default()
            });
            assert_eq!(
                node.old_value_room(own * MIB, SHARDS),
                room * MIB,
                "{all}, {own}"
            );
        }
    }
}
