//! The queues of a client's waiters for locks. Only the first waiter for a key sends requests.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use tokio::sync;
use trandb_common::Key;

#[derive(Debug, Default)]
pub(crate) struct LockQueues(Mutex<BTreeMap<Key, Weak<sync::Mutex<()>>>>);

impl LockQueues {
    /// Returns the queue of `key`, a fair mutex. Drops the queues without waiters.
    pub(crate) fn of(&self, key: &Key) -> Arc<sync::Mutex<()>> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(queue) = queues.get(key).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::default();
        queues.insert(key.clone(), Arc::downgrade(&queue));
        queue
    }
}
