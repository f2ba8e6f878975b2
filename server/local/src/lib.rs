//! The shards of a single server: [`LocalShards`] keeps each behind a lock, and [`persistence`] keeps them on disk.
//!
//! This crate knows nothing of Raft or HTTP.

mod memory;
pub mod persistence;
mod shards;
mod slot;

pub use self::{memory::MemoryBudget, shards::LocalShards};
