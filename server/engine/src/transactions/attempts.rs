//! The attempts that a shard takes part in without being their home.
//!
//! An attempt goes from unknown to prepared to finalized, or straight from unknown to finalized if
//! the home's decision overtakes the `Prepare`. A finalized attempt is forgotten once the shard's
//! log time passes its expiry. A later `Prepare` is then refused as expired (I5).
//!
//! A home whose budget for outcomes is full also keeps its own aborted attempts here, as finalized (I15).
//!
//! Prepared and finalized attempts together are limited to [`Limit::Attempts`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trandb_common::{Key, KeyRange, Version, predicate::Predicates};

use crate::{
    AttemptId, InDoubtAttempt, Limit, LogTime, Mutation, TransactionId, TransactionOps,
    store::entry::written_bytes,
};

/// Memory of a prepared attempt beside its keys and values, in bytes: its share of two map nodes.
const PREPARED_BYTES: u64 = 256;
/// Memory of one locked key in the lock table, in bytes, beside the heap memory of a long key.
const LOCK_BYTES: u64 = 160;
/// Memory of a finalized attempt, in bytes.
pub(crate) const FINALIZED_BYTES: u64 = 112;

/// An attempt that has voted yes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Prepared {
    pub(crate) in_doubt: InDoubtAttempt,
    /// The shard's log time at the vote.
    pub(crate) voted_at: LogTime,
    pub(crate) writes: Vec<Mutation>,
    /// The version of the first write.
    pub(crate) first_version: Version,
    /// The memory that the attempt is charged for, in bytes.
    pub(crate) bytes: u64,
}

/// The memory of a prepared part, in bytes: its locks, and the entries that its writes will become.
/// Finalizing therefore never needs more memory than it frees.
pub(crate) fn prepared_bytes(part: &TransactionOps) -> u64 {
    let lock = |key: &Key| LOCK_BYTES + 2 * key.as_bytes().len() as u64;
    let locks: u64 = part.looked_at().chain(part.changed()).map(lock).sum();
    let entries: u64 = part.writes.iter().map(written_bytes).sum();
    PREPARED_BYTES + FINALIZED_BYTES + locks + entries
}

/// The memory of the locks of conditions and ranges, in bytes.
pub(crate) fn predicate_lock_bytes(predicates: &Predicates) -> u64 {
    let keys = predicates.keys().map(|key| key.as_bytes().len());
    let sizes = keys.chain(predicates.ranges().map(KeyRange::bytes));
    sizes.map(|bytes| LOCK_BYTES + 2 * bytes as u64).sum()
}

/// The prepared and the finalized attempts of a participant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Attempts {
    prepared: BTreeMap<AttemptId, Prepared>,
    finalized: BTreeMap<AttemptId, LogTime>,
    /// The finalized attempts by expiry.
    by_expiry: BTreeSet<(LogTime, AttemptId)>,
    prepared_bytes: u64,
}

impl Attempts {
    /// The memory of all attempts, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.prepared_bytes + self.finalized_bytes()
    }

    pub(crate) fn prepared_bytes(&self) -> u64 {
        self.prepared_bytes
    }

    pub(crate) fn finalized_bytes(&self) -> u64 {
        self.finalized.len() as u64 * FINALIZED_BYTES
    }

    /// Whether [`Limit::Attempts`] is reached.
    pub(crate) fn is_full(&self) -> bool {
        Limit::Attempts.is_reached_by(self.prepared.len() + self.finalized.len())
    }

    pub(crate) fn prepared(&self, attempt: AttemptId) -> Option<&Prepared> {
        self.prepared.get(&attempt)
    }

    pub(crate) fn is_finalized(&self, attempt: AttemptId) -> bool {
        self.finalized.contains_key(&attempt)
    }

    pub(crate) fn insert_prepared(&mut self, prepared: Prepared) {
        self.prepared_bytes += prepared.bytes;
        self.prepared.insert(prepared.in_doubt.attempt, prepared);
    }

    /// Marks the attempt as finalized until `expires` and returns what it had prepared.
    pub(crate) fn finalize(
        &mut self,
        attempt: AttemptId,
        expires: LogTime,
        clock: LogTime,
    ) -> Option<Prepared> {
        let prepared = self.prepared.remove(&attempt);
        if let Some(prepared) = &prepared {
            self.prepared_bytes -= prepared.bytes;
        }
        // A duplicate `Finalize` does not change the expiry.
        if clock <= expires && !self.is_finalized(attempt) {
            self.insert_finalized(attempt, expires);
        }
        prepared
    }

    /// Adds a finalized attempt. The attempt must not be finalized already.
    pub(crate) fn insert_finalized(&mut self, attempt: AttemptId, expires: LogTime) {
        self.finalized.insert(attempt, expires);
        self.by_expiry.insert((expires, attempt));
    }

    /// The prepared attempts, ordered by id.
    pub(crate) fn all_prepared(&self) -> impl Iterator<Item = &Prepared> {
        self.prepared.values()
    }

    /// The finalized attempts with their expiries.
    pub(crate) fn finalized(&self) -> &BTreeMap<AttemptId, LogTime> {
        &self.finalized
    }

    /// Removes up to `count` finalized attempts whose expiry has passed.
    pub(crate) fn remove_expired(&mut self, clock: LogTime, count: usize) {
        for _ in 0..count {
            match self.by_expiry.first() {
                Some((expires, attempt)) if *expires < clock => {
                    self.finalized.remove(attempt);
                    self.by_expiry.pop_first();
                }
                _ => return,
            }
        }
    }

    /// Whether an attempt of `transaction` is prepared.
    pub(crate) fn has_prepared(&self, transaction: TransactionId) -> bool {
        let mut all = self.prepared.values();
        all.any(|prepared| prepared.in_doubt.transaction == transaction)
    }

    /// The attempts that were prepared at `not_after` or earlier, ordered by id.
    pub(crate) fn in_doubt(&self, not_after: LogTime) -> impl Iterator<Item = InDoubtAttempt> {
        let old = move |prepared: &&Prepared| prepared.voted_at <= not_after;
        self.prepared
            .values()
            .filter(old)
            .map(|prepared| prepared.in_doubt)
    }

    /// The prepared attempts that write, ordered by id.
    pub(crate) fn writers(&self) -> impl Iterator<Item = AttemptId> {
        let all = self.prepared.iter();
        all.filter_map(|(attempt, prepared)| (!prepared.writes.is_empty()).then_some(*attempt))
    }
}
