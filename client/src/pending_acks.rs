//! Acknowledgements of received responses. They let the server forget the outcomes of writes early. They travel with
//! the next commit, or else in a request of their own.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;
use trandb_common::{Key, TransactionId, wire::transaction::Acknowledged};

use crate::mutex::Mutex;

/// Upper bound of pending acknowledgements. Beyond it the oldest is dropped, and its outcome simply
/// expires.
const PENDING_MAX: usize = 1024;

/// Upper bound of acknowledgements in one request.
const BATCH_MAX: usize = 64;

/// The longest wait of an acknowledgement for a commit or a full batch.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// Acknowledgements that have not been sent.
#[derive(Debug, Default)]
pub(crate) struct PendingAcks(Mutex<Queues>);

#[derive(Debug, Default)]
struct Queues {
    waiting: VecDeque<(TransactionId, Key)>,
    /// The latest [`PENDING_MAX`] transactions that are never acknowledged.
    withheld: VecDeque<TransactionId>,
    /// The time at which a task sends all waiting acknowledgements.
    due: Option<Instant>,
}

impl PendingAcks {
    /// Records that a copy of the transaction may still be on its way. The server would run that copy again
    /// if it had forgotten the outcome.
    pub(crate) fn withhold(&self, id: TransactionId) {
        let withheld = &mut self.0.lock().withheld;
        if withheld.len() == PENDING_MAX {
            withheld.pop_front();
        }
        withheld.push_back(id);
    }

    pub(crate) fn add(&self, id: TransactionId, home: Key) {
        let Queues {
            waiting, withheld, ..
        } = &mut *self.0.lock();
        if withheld.contains(&id) {
            return;
        }
        if waiting.len() == PENDING_MAX {
            waiting.pop_front();
        }
        waiting.push_back((id, home));
    }

    pub(crate) fn has_full_batch(&self) -> bool {
        self.0.lock().waiting.len() >= BATCH_MAX
    }

    /// Returns the time at which the caller must send the waiting acknowledgements, unless a task will already do so.
    pub(crate) fn schedule(&self) -> Option<Instant> {
        let (mut queues, now) = (self.0.lock(), Instant::now());
        let is_needed = !queues.waiting.is_empty() && queues.due.is_none_or(|due| due <= now);
        is_needed.then(|| *queues.due.insert(now + DELAY_MAX))
    }

    /// Takes the acknowledgements for the next request. If that is lost, the outcomes simply
    /// expire.
    pub(crate) fn take(&self) -> Vec<Acknowledged> {
        let waiting = &mut self.0.lock().waiting;
        let batch = waiting.len().min(BATCH_MAX);
        let batch = waiting.drain(..batch);
        batch
            .map(|(id, key)| Acknowledged {
                id,
                key: key.as_str().into(),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acks_are_sent_once_and_bounded() {
        let later = PendingAcks::default();
        let key = Key::new("k").expect("legal");
        for n in 0..1100 {
            later.add(TransactionId(n), key.clone());
        }
        let batch: Vec<_> =
            std::iter::from_fn(|| Some(later.take()).filter(|batch| !batch.is_empty()))
                .inspect(|batch| assert!(batch.len() <= 64))
                .flatten()
                .map(|batch| batch.id.0)
                .collect();
        assert_eq!(batch, (1100 - 1024..1100).collect::<Vec<_>>());
    }
}
