//! The loops that watch this node's replicas and its peers, and act on what they find.

mod catch_up;
mod clock_sync;
pub(super) mod consistency;
mod downtime;
mod prober;
pub(super) mod retirement;
mod snapshot_scheduler;
mod watchdog;
