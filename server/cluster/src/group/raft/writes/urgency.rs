//! Whether requests are waiting for what a group applies.
//!
//! Most of a cluster's work is a fixed cost for each round of a log. So while nothing waits, a leader lets
//! [some commands linger](crate::group::StateMachine::may_linger) until they can share a round, and tells its
//! followers of commits late. A request that meets a lock, or a watch, makes it hurry for a while.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, futures::Notified},
    time::Instant,
};

/// The time for which a leader hurries.
pub(in crate::group::raft) const HURRY_FOR: Duration = Duration::from_millis(250);

/// The urgency of one replica.
#[derive(Debug, Default)]
pub(in crate::group::raft) struct Urgency {
    until: Mutex<Option<Instant>>,
    raised: Notify,
}

impl Urgency {
    pub(in crate::group::raft) fn raise(&self, duration: Duration) {
        *self.until.lock() = Some(Instant::now() + duration);
        self.raised.notify_waiters();
    }

    pub(in crate::group::raft) fn is_raised(&self) -> bool {
        self.until
            .lock()
            .is_some_and(|until| Instant::now() < until)
    }

    /// Completes at the next [`raise`](Self::raise) after this call.
    pub(super) fn next_raise(&self) -> Notified<'_> {
        self.raised.notified()
    }
}
