//! The times that the latest entries took to reach the disk, for traces.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use parking_lot::Mutex;
use tokio::time::Instant;

/// A proposer asks right after the commit, so only recent writes matter.
const WRITES_MAX: usize = 64;

/// The latest durable writes of a log. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct WriteTimes(Arc<Mutex<VecDeque<Write>>>);

struct Write {
    indexes: Range<u64>,
    time: Range<Instant>,
}

impl WriteTimes {
    /// Starts to time a write of the entries at `indexes`. The returned function ends it.
    pub(crate) fn start(&self, indexes: Range<u64>) -> impl FnOnce() + use<> {
        let (times, start) = (self.clone(), Instant::now());
        move || {
            let mut writes = times.0.lock();
            writes.truncate(WRITES_MAX - 1);
            writes.push_front(Write {
                indexes,
                time: start..Instant::now(),
            });
        }
    }

    /// The time of the entry at `index`. `None` if it is not durable yet, or long ago.
    pub(crate) fn get(&self, index: u64) -> Option<Range<Instant>> {
        self.0
            .lock()
            .iter()
            .find(|write| write.indexes.contains(&index))
            .map(|write| write.time.clone())
    }
}
