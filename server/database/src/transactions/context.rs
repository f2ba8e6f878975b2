//! The source of ids, time and jitter for transactions.

use std::sync::atomic::{AtomicU64, Ordering};

use trandb_common::TransactionId;
use trandb_engine::{AttemptId, LogTime};

use crate::clock::Clock;

/// Generates unique ids, provides the time of commands, and draws jitter.
///
/// Its output depends only on its arguments and the runtime's clock, so that simulated runs are
/// reproducible.
#[derive(Debug)]
pub struct TransactionContext {
    /// The upper half of every id.
    id_prefix: u64,
    counter: AtomicU64,
    clock: Clock,
}

impl TransactionContext {
    /// Creates a context for shards that only this process proposes to. `id_prefix` must never have
    /// been used before (see [`new_epoch`](crate::clock::new_epoch)). `time` is the current time in
    /// milliseconds since 1970.
    pub fn new(id_prefix: u64, time: u64) -> Self {
        Self::with_clock(id_prefix, Clock::starting_at(LogTime(time)))
    }

    /// Like [`new`](Self::new), with the clock of a cluster.
    pub fn with_clock(id_prefix: u64, clock: Clock) -> Self {
        Self {
            id_prefix,
            counter: AtomicU64::new(0),
            clock,
        }
    }

    /// Returns the time for commands. It does not jump when the machine's clock is set, because log
    /// time could not follow it backwards.
    pub fn now(&self) -> LogTime {
        self.clock.now()
    }

    /// A number that no other process has.
    pub(crate) fn id_prefix(&self) -> u64 {
        self.id_prefix
    }

    pub(crate) fn new_attempt_id(&self) -> AttemptId {
        AttemptId(self.next_id())
    }

    /// Returns an id for a transaction without a client id.
    pub(super) fn new_transaction_id(&self) -> TransactionId {
        TransactionId(self.next_id())
    }

    fn next_id(&self) -> u128 {
        let count = self.counter.fetch_add(1, Ordering::Relaxed);
        u128::from(self.id_prefix) << 64 | u128::from(count)
    }

    /// Returns a pseudorandom number, for jitter or the id of a session.
    pub(crate) fn random(&self) -> u64 {
        let count = self.counter.fetch_add(1, Ordering::Relaxed);
        twox_hash::XxHash3_64::oneshot_with_seed(self.id_prefix, &count.to_le_bytes())
    }
}
