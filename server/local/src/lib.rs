//! The shards of a single server: [`LocalShards`] keeps each behind a lock, and [`persistence`] keeps them on disk.
//!
//! This crate knows nothing of Raft or HTTP.

pub mod persistence;
mod shards;
mod slot;

pub use trandb_database::memory::MemoryBudget;

pub use self::shards::LocalShards;
