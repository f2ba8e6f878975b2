//! The wait of a plain read or write for a locked key.
//!
//! The request tries again after each release in its shard. Transactions could pass the key from one to the
//! next without a gap, so after a few tries the request enters the lock queue.

use trandb_common::Key;
use trandb_engine::{LockMode, QUEUE_AFTER_TRIES};
use trandb_trace::{Instrument as _, Stage};

use crate::{
    Error, Shards,
    sync::{Instant, timeout_at},
    transactions::{QueuePlace, Transactions},
};

/// The waits of one request. Dropping it leaves the lock queue.
pub(super) struct KeyWait<'a, S: Shards> {
    transactions: &'a Transactions<S>,
    mode: LockMode,
    tries: u32,
    place: Option<Box<QueuePlace<S>>>,
}

impl<'a, S: Shards> KeyWait<'a, S> {
    pub(super) fn new(transactions: &'a Transactions<S>, mode: LockMode) -> Self {
        Self {
            transactions,
            mode,
            tries: 0,
            place: None,
        }
    }

    /// Waits for the next release, after a try has found `key` locked.
    ///
    /// Boxed, because every request of a cluster would reserve space for this rare future.
    pub(super) fn until(
        &mut self,
        released: impl Future<Output = ()>,
        key: &Key,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), Error>> {
        self.tries += 1;
        let wait = async move {
            if self.tries == QUEUE_AFTER_TRIES {
                self.place = Some(Box::new(self.transactions.enqueue(key, self.mode).await));
            }
            timeout_at(deadline, released)
                .await
                .map_err(|_| Error::LockTimeout)
        };
        Box::pin(wait.in_span(Stage::Lock))
    }
}
