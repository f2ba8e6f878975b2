//! Figures about the shards and the process, for `/metrics` and `/diagnostics`.

mod disk_space;
mod process;
mod read_counts;
mod shard_stats;

pub(crate) use self::{disk_space::DiskSpace, read_counts::ReadCounts};
pub use self::{process::ProcessInfo, shard_stats::ShardStats};
