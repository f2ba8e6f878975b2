//! One shard with its lock and its notifications.

use trandb_database::sync::{Notify, RwLock};
use trandb_engine::Shard;

use crate::persistence::LogTail;

/// A shard in its own cache lines, which avoids false sharing between cores.
#[derive(Debug)]
#[repr(align(128))]
pub(crate) struct Slot {
    pub(crate) state: RwLock<SlotState>,
    pub(crate) lock_released: Notify,
    pub(crate) changes_logged: Notify,
    /// The shard's counter of versions at the start. Each write has taken one version since.
    pub(crate) initial_counter: u64,
}

/// The part of a slot that its lock protects.
#[derive(Debug)]
pub(crate) struct SlotState {
    pub(crate) shard: Shard,
    pub(crate) log_tail: LogTail,
}

impl Slot {
    pub(crate) fn new(shard: Shard) -> Self {
        let log_tail = LogTail::new(&shard);
        Self {
            initial_counter: shard.counter(),
            state: RwLock::new(SlotState { shard, log_tail }),
            lock_released: Notify::new(),
            changes_logged: Notify::new(),
        }
    }
}
