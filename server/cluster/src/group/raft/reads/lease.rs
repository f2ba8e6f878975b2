//! The leader's read lease (Ongaro 2014, section 6.4.1).
//!
//! A voter that acknowledges a leader neither votes nor campaigns for the minimum election timeout. So no other
//! leader exists for that time after a request that a majority has acknowledged. The lease is a fifth shorter,
//! which allows for a slow clock at the leader.
//!
//! openraft keeps this promise for a voter, also across a restart, with two exceptions:
//!
//! - A transfer of leadership releases all voters. The leader [gives up](Lease::give_up) its lease first.
//! - A [fast failover](crate::group::raft::elections::failover) turns openraft's promise off, and keeps the promise
//!   itself.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::group::raft::Settings;

/// The lease of a replica while it leads.
pub(in crate::group::raft) struct Lease {
    /// Zero without [`Settings::read_lease`].
    duration: Duration,
    /// The latest term in which this replica has begun a transfer of its leadership.
    given_up_term: AtomicU64,
}

impl Lease {
    pub(in crate::group::raft) fn new(settings: &Settings) -> Self {
        let promise = settings.election_min;
        Self {
            duration: if settings.read_lease {
                promise * 4 / 5
            } else {
                Duration::ZERO
            },
            given_up_term: AtomicU64::new(0),
        }
    }

    /// Whether the leader of `term` holds the lease. `age` is the time since it sent the latest request that a
    /// majority has acknowledged.
    pub(super) fn is_held(&self, term: u64, age: Duration) -> bool {
        age < self.duration && term > self.given_up_term.load(Ordering::SeqCst)
    }

    /// Whether this replica has begun to transfer its leadership of `term`.
    pub(in crate::group::raft) fn is_given_up(&self, term: u64) -> bool {
        term <= self.given_up_term.load(Ordering::SeqCst)
    }

    /// Ends the lease for the rest of `term`.
    pub(in crate::group::raft) fn give_up(&self, term: u64) {
        self.given_up_term.fetch_max(term, Ordering::SeqCst);
    }
}
