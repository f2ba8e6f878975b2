//! The replicas that this node holds, from their creation to their retirement.
//!
//! [`groups`] has them all.

pub(super) mod catch_up;
mod checkpoints;
pub(super) mod consistency;
pub(super) mod creation;
pub(super) mod factory;
pub(super) mod groups;
pub(super) mod incoming_shards;
pub(super) mod known_layout;
pub(super) mod replica;
pub(super) mod retirement;
pub(super) mod shedding;
pub(super) mod slot;
pub(super) mod snapshot_scheduler;
pub(super) mod steady_clock;
pub(super) mod watchdog;
