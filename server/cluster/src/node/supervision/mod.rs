//! The loops that watch this node's replicas and its peers, and act on what they find.

pub(super) mod catch_up;
pub(super) mod prober;
pub(super) mod retirement;
pub(super) mod watchdog;
