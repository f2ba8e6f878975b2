//! Clusters of server processes: histories with node faults, and the view of operators.
//!
//! `TRANDB_SEEDS` sets the number of histories, and `TRANDB_SEED` selects one (`docs/internals/testing.md`).

mod availability;
mod backups;
mod copies;
mod disks;
mod fast_path;
mod growth;
mod histories;
mod logs;
mod memory;
mod moments;
mod moves;
mod placement;
mod recovery;
mod removed_nodes;
mod resharding;
mod restarts;
mod upgrade;
mod watches;
mod writers;
