//! The parts of a server process that need no routes: its data directory, its follower, its signals and its health
//! check.

pub mod conversion;
pub mod disk;
pub mod following;
pub mod health_check;
pub mod identity;
pub mod node;
pub mod signals;
