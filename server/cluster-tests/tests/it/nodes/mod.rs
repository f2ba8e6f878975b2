//! The promises of the manual about clusters, on whole nodes in one process.
//!
//! Network and disks are in memory, and the clock is paused. A cluster thus runs faster than real time, and a
//! busy machine changes no timing. The order of elections differs from run to run.

mod availability;
mod batches;
mod budgets;
mod cluster;
mod contention;
mod counts;
mod databases;
mod disks;
mod elections;
mod failed_replicas;
mod full_logs;
mod load;
mod loading;
mod lost_splits;
mod lost_work;
mod meetings;
mod members;
mod moves;
mod network;
mod old_nodes;
mod partitions;
mod range_deletions;
mod recovery;
mod resharding;
mod sessions;
mod snapshots;
mod stale_reads;
mod survivors;
mod time;
mod upgrade;
