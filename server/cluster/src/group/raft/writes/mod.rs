//! The way of a command from its proposal into the log.

pub(super) mod proposal_batcher;
pub(super) mod proposals;
pub(super) mod urgency;
