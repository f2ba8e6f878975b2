//! Copies of the whole state, for another replica or for the disk.

pub(super) mod replacement;
pub(super) mod snapshot_permits;
pub(super) mod snapshot_receiver;
pub(super) mod snapshot_sender;
pub(super) mod snapshot_writer;
pub(super) mod successor;
