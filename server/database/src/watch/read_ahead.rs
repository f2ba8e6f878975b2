//! The memory budget for records that are read but not yet sent. All full watchers of a process share it.
//!
//! Reading ahead is only an optimization. If the budget is used up or the memory is short, a watcher reads less at a
//! time, or reads records again.

use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;
use trandb_engine::Limit;

use crate::ceiling::{Ceiling, Measure, Pool, Share};

/// One reservation in the shared memory.
#[derive(Debug)]
pub(super) struct ReadAhead {
    shared: Pool,
    ceiling: Arc<Ceiling>,
    reserved: Option<OwnedSemaphorePermit>,
}

impl ReadAhead {
    /// Creates the shared memory, with an empty reservation.
    pub(super) fn new(ceiling: Arc<Ceiling>) -> Self {
        Self {
            shared: ceiling.pool(Share::READ_AHEAD),
            ceiling,
            reserved: None,
        }
    }

    /// Returns a further empty reservation in the same memory.
    pub(super) fn another(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            ceiling: Arc::clone(&self.ceiling),
            reserved: None,
        }
    }

    /// Makes the reservation cover at least `bytes`. Returns `false` and changes nothing if the memory is taken.
    pub(super) fn try_grow_to(&mut self, bytes: usize) -> bool {
        let reserved = self
            .reserved
            .as_ref()
            .map_or(0, OwnedSemaphorePermit::num_permits);
        let missing = bytes.saturating_sub(Limit::OwnReadAheadBytes.get() + reserved) as u64;
        if missing > 0 {
            Limit::OwnReadAheadBytes.note_reached();
        }
        let is_beyond_pool = reserved as u64 + missing > self.ceiling.share(Share::READ_AHEAD);
        if is_beyond_pool || (missing > 0 && self.ceiling.calls_for(Measure::FREEZE_BUFFERS)) {
            return false;
        }
        let Some(more) = self.shared.try_take(missing) else {
            return false;
        };
        match &mut self.reserved {
            Some(reserved) => reserved.merge(more),
            None => self.reserved = Some(more),
        }
        true
    }

    pub(super) fn release(&mut self) {
        self.reserved = None;
    }
}
