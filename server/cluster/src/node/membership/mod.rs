//! How a node joins its cluster, moves, upgrades and leaves, and the commands by which an operator changes the members.

pub(super) mod admin;
pub(super) mod bootstrap_handler;
pub(super) mod departures;
pub(super) mod eviction;
pub(super) mod handover;
pub(super) mod join;
pub(super) mod join_progress;
pub(super) mod relocation;
pub(super) mod upgrade;
