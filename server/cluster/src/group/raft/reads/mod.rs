//! The proofs that a replica's state is current, and the age of a state that may not be.

pub(super) mod leadership;
pub(super) mod lease;
pub(super) mod read_barrier;
pub(super) mod stale_state;
