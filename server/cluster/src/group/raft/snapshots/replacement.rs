//! The request of a replica to be replaced by an empty one.
//!
//! A replica without a disk may lack the memory for a snapshot beside its old state. It must not drop that state while
//! it is a member. So it asks its leader to remove it. The replica that the leader then adds has a new id, and its
//! creation deletes the old one.
//!
//! The leader may need the replica for its majority, or run a release that takes the request for a rejection. So the
//! replica asks only for a while, and then holds both states.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::group::ReplicaId;

/// The time for which a replica asks, and for which a leader keeps its request.
const REQUEST_LIFETIME: Duration = Duration::from_secs(5);

/// The time at which this replica has begun to ask, if it has installed no snapshot since.
#[derive(Default)]
pub(in crate::group::raft) struct OwnRequest(Mutex<Option<Instant>>);

impl OwnRequest {
    /// Begins the request, unless it has begun. Returns whether it is open.
    pub(super) fn begin(&self) -> bool {
        self.0.lock().get_or_insert_with(Instant::now);
        self.is_open()
    }

    pub(super) fn is_open(&self) -> bool {
        self.0
            .lock()
            .is_some_and(|since| since.elapsed() < REQUEST_LIFETIME)
    }

    pub(in crate::group::raft) fn reset(&self) {
        *self.0.lock() = None;
    }
}

/// The latest replacement request that a leader has received. Followers repeat their requests, so storing one request
/// is enough.
#[derive(Default)]
pub(in crate::group::raft) struct FollowerRequest(Mutex<Option<(ReplicaId, Instant)>>);

impl FollowerRequest {
    pub(in crate::group::raft) fn record(&self, follower: ReplicaId) {
        *self.0.lock() = Some((follower, Instant::now()));
    }

    pub(in crate::group::raft) fn take(&self) -> Option<ReplicaId> {
        let (follower, at) = self.0.lock().take()?;
        (at.elapsed() < REQUEST_LIFETIME).then_some(follower)
    }
}
