//! The age of a write with an id. The client retries or aborts a write only up to a maximum age.
//!
//! The server drops an outcome after ten minutes. A later retry would run the write again, and a later abort would
//! report a committed write as aborted.

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::time::Instant;
use trandb_common::{TransactionId, limits::OUTCOME_KEPT};

use crate::{clock::Moment, mutex::Mutex};

/// The age at which a call stops its retries. That leaves each copy five minutes to arrive.
const RETRY_AGE_MAX: Duration = Duration::from_secs(280);

/// The age up to which the server certainly has the outcome.
const OUTCOME_AGE_MAX: Duration = OUTCOME_KEPT.saturating_sub(Duration::from_mins(1));

/// Beyond this number the oldest unsettled write is dropped, and only the caller knows its age.
const UNSETTLED_MAX: usize = 1024;

/// The age of a write, and its limit. As an extension of a request it ends the attempts at that limit.
#[derive(Debug, Clone)]
pub(crate) struct WriteAge {
    /// The start of the first attempt with an unknown outcome. Clones share it.
    first_sent: Arc<OnceLock<Moment>>,
    limit: Duration,
}

impl WriteAge {
    /// Returns the same age, with the limit for the requests that settle an unknown outcome.
    pub(crate) fn for_settling(&self) -> Self {
        Self {
            limit: OUTCOME_AGE_MAX,
            ..self.clone()
        }
    }

    pub(crate) fn record_open_attempt(&self, start: Moment) {
        self.first_sent.get_or_init(|| start);
    }

    pub(crate) fn is_within_limit(&self) -> bool {
        self.first_sent
            .get()
            .is_none_or(|first| first.age() < self.limit)
    }

    /// Returns the end of an attempt that begins at `start`.
    pub(crate) fn deadline(&self, start: Moment) -> Instant {
        self.first_sent.get().unwrap_or(&start).after(self.limit)
    }
}

/// The latest writes whose calls have ended with an unknown outcome. The caller may repeat or abort them.
#[derive(Debug, Default)]
pub(crate) struct UnsettledWrites(Mutex<VecDeque<(TransactionId, WriteAge)>>);

impl UnsettledWrites {
    pub(crate) fn add(&self, id: TransactionId, age: WriteAge) {
        let mut writes = self.0.lock();
        writes.retain(|(other, _)| *other != id);
        if writes.len() == UNSETTLED_MAX {
            writes.pop_front();
        }
        writes.push_back((id, age));
    }

    /// Returns the age of an unsettled write, or else that of a new write.
    pub(crate) fn age_of(&self, id: TransactionId) -> WriteAge {
        match self.0.lock().iter().find(|(other, _)| *other == id) {
            Some((_, age)) => age.for_settling(),
            None => WriteAge {
                first_sent: Arc::default(),
                limit: RETRY_AGE_MAX,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_unsettled_write_keeps_the_earlier_ones() {
        let unsettled = UnsettledWrites::default();
        for id in [1, 2, 1].map(TransactionId) {
            unsettled.add(id, unsettled.age_of(id));
        }
        assert!(unsettled.0.lock().iter().map(|(id, _)| id.0).eq([2, 1]));
    }
}
