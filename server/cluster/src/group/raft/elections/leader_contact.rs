//! The time of a replica's last contact with its leader, and the age of its state.
//!
//! openraft keeps naming a dead leader until there is a new one: with pre-vote, a replica without a
//! majority does not even become a candidate.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The number of entries that a leader had committed at some time.
#[derive(Debug, Clone, Copy)]
pub(in crate::group::raft) struct CommitReport {
    pub(in crate::group::raft) at: Instant,
    pub(in crate::group::raft) entries: u64,
}

/// A replica's last contact with a leader. For a leader, it is the last contact with a majority.
#[derive(Default)]
pub(in crate::group::raft) struct LeaderContact(Mutex<State>);

#[derive(Default)]
struct State {
    last_contact: Option<Instant>,
    /// The time of the latest report whose entries the replica has applied.
    current_at: Option<Instant>,
    /// The first and the last report whose entries the replica has yet to apply. Under constant writes it may never
    /// reach the last one.
    unapplied: [Option<CommitReport>; 2],
    lacks_majority: bool,
    is_quiet: bool,
}

impl State {
    fn advance(&mut self, applied_entries: u64) {
        for report in &mut self.unapplied {
            let applied = report.take_if(|report| report.entries <= applied_entries);
            self.current_at = self.current_at.max(applied.map(|report| report.at));
        }
    }
}

impl LeaderContact {
    /// Records a contact now.
    pub(in crate::group::raft) fn record(&self) {
        self.0.lock().last_contact = Some(Instant::now());
    }

    /// Whether the last contact is less than `time` ago.
    pub(in crate::group::raft) fn within(&self, time: Duration) -> bool {
        self.0
            .lock()
            .last_contact
            .is_some_and(|last| last.elapsed() < time)
    }

    /// Records a report that has arrived while the replica had applied `applied_entries`.
    pub(in crate::group::raft) fn record_commit(&self, report: CommitReport, applied_entries: u64) {
        let mut state = self.0.lock();
        state.advance(applied_entries);
        let [first, last] = state.unapplied;
        state.unapplied = [first.or(last), Some(report)];
    }

    /// The time since a state with `applied_entries` was last known to hold all committed entries.
    pub(in crate::group::raft) fn age(&self, applied_entries: u64) -> Option<Duration> {
        let mut state = self.0.lock();
        state.advance(applied_entries);
        state.current_at.map(|at| at.elapsed())
    }

    /// Whether the replica leads, and no majority has acknowledged that for a while.
    pub(in crate::group::raft) fn lacks_majority(&self) -> bool {
        self.0.lock().lacks_majority
    }

    pub(in crate::group::raft) fn set_lacks_majority(&self, lacks_majority: bool) {
        self.0.lock().lacks_majority = lacks_majority;
    }

    /// Whether the replica leads, and is in a [quiet phase](super::quorum_check).
    pub(in crate::group::raft) fn is_quiet(&self) -> bool {
        self.0.lock().is_quiet
    }

    pub(super) fn set_quiet(&self, is_quiet: bool) {
        self.0.lock().is_quiet = is_quiet;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_applied_reports_lower_the_age() {
        let (contact, second) = (LeaderContact::default(), Duration::from_secs(1));
        for entries in [10, 20, 30] {
            contact.record_commit(
                CommitReport {
                    at: Instant::now(),
                    entries,
                },
                0,
            );
            tokio::time::advance(second).await;
        }
        assert_eq!(contact.age(9), None);
        assert_eq!(contact.age(10), Some(3 * second));
        assert_eq!(contact.age(30), Some(second));
    }
}
