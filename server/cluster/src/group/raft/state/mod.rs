//! A replica's log and applied state, in memory.

pub(super) mod any_machine;
pub(super) mod entry_format;
pub(super) mod fingerprints;
pub(super) mod log;
pub(super) mod replica_state;
pub(super) mod state_machine_store;
