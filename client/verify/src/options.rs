//! The settings of a run, and their defaults.

use std::time::Duration;

use crate::Workload;

/// The settings of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// The time for which clients send operations. A long fault extends it.
    pub duration: Duration,
    /// The number of clients. Each node has a read-only client in addition.
    pub clients: usize,
    /// The upper limit of the clients' operations per second, together.
    pub rate: u32,
    /// The workloads of [`run`](crate::run). [`run_suite`](crate::run_suite) ignores them.
    pub workloads: Vec<Workload>,
    /// The prefix of all keys. It must hold no keys except those of runs.
    pub prefix: String,
    /// The longest wait for the store at the end: once for the final checks, once for the cleanup.
    pub patience: Duration,
    /// The seed of the operations and of the run's id. Runs on one prefix need different seeds.
    pub seed: u64,
}

impl Default for Options {
    /// A minute of [`Workload::ALL`], with a random seed.
    fn default() -> Self {
        Self {
            duration: Duration::from_mins(1),
            clients: 8,
            rate: 2000,
            workloads: Workload::ALL.to_vec(),
            prefix: "verify/".to_owned(),
            patience: Duration::from_secs(30),
            seed: fastrand::u64(..),
        }
    }
}
