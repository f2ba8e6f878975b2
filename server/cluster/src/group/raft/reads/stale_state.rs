//! Reads of a replica's state without contacting its leader, and the age of that state.

use std::time::Duration;

use openraft::{Instant as _, LogIdOptionExt as _, ServerState, async_runtime::WatchReceiver as _};
use tokio::time::Instant;

use crate::{
    group::{
        StateMachine,
        raft::{
            Inner, RaftGroup,
            elections::leader_contact::CommitReport,
            types::{LogId, VoteOf, position},
        },
    },
    limits::LEADER_CONTACT_TIMEOUT,
};

impl<S: StateMachine> RaftGroup<S> {
    /// Reads the applied state. Also returns the time since that state was last known to be current, if it has been since
    /// the replica's start. Returns `None` unless this replica is a running voter with a whole state.
    pub(crate) fn read_stale<R>(
        &self,
        read: impl FnOnce(&S) -> R,
    ) -> Option<(R, Option<Duration>)> {
        let inner = &self.inner;
        if self.stop_reason().is_some()
            || !self
                .voters()
                .iter()
                .any(|voters| voters.contains(&inner.id))
        {
            return None;
        }
        inner.record_majority_contact();
        inner.state_machine.with(|applied| {
            let entries = applied.last_applied.next_index();
            (entries > 0 && !applied.is_hollow)
                .then(|| (read(&applied.state), inner.leader_contact.age(entries)))
        })
    }
}

impl<S: StateMachine> Inner<S> {
    /// Records the last entry that `leader` had `committed` at the time `at`.
    pub(in crate::group::raft) fn record_commit(
        &self,
        leader: VoteOf,
        committed: Option<LogId>,
        at: Instant,
    ) {
        // A new leader knows all commits of earlier terms only after a commit in its own term.
        if committed.is_some_and(|last| position(&last).term == leader.leader_id.term) {
            let applied = self.raft.metrics().borrow_watched().last_applied;
            let report = CommitReport {
                at,
                entries: committed.next_index(),
            };
            self.leader_contact
                .record_commit(report, applied.next_index());
        }
    }

    /// If this replica leads, records when a majority has last acknowledged that, and returns the time since then.
    pub(in crate::group::raft) fn record_majority_contact(&self) -> Option<Duration> {
        let (vote, applied, silence) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let silence = match metrics.state {
                // A sole voter gets no acknowledgements.
                ServerState::Leader
                    if metrics
                        .membership_config
                        .voter_ids()
                        .all(|voter| voter == self.id) =>
                {
                    Some(Duration::ZERO)
                }
                ServerState::Leader => metrics.last_quorum_acked.map(|sent| sent.elapsed()),
                _ => None,
            };
            (metrics.vote, metrics.last_applied, silence)
        };
        self.leader_contact
            .set_lacks_majority(silence.is_some_and(|silence| silence >= LEADER_CONTACT_TIMEOUT));
        if let Some(at) = silence.and_then(|silence| Instant::now().checked_sub(silence)) {
            // A leader applies a write before it acknowledges the write.
            self.record_commit(vote, applied, at);
        }
        silence
    }
}
