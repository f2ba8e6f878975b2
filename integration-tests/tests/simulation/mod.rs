//! Simulated clients against the service, with many seeds per workload.
//!
//! `TRANDB_SEEDS` sets the number of seeds, and `TRANDB_SEED` selects one (`docs/internals/testing.md`).

mod assumptions;
mod detects_bugs;
mod determinism;
mod programs;
mod proptest;
mod regressions;
mod seeds;
mod sockets;
