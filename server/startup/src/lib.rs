//! The parts of a server process that need no routes: its data directory, its follower, its signals, its health
//! check and its notifications to systemd.

pub mod conversion;
pub mod disk;
pub mod export;
pub mod following;
pub mod health_check;
pub mod identity;
pub mod node;
pub mod readiness;
pub mod salvage;
pub mod signals;
