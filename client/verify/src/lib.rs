//! Checks that a running store keeps its consistency guarantees.
//!
//! [`run_suite`] sends the [workloads](WorkloadKind) of a [`Suite`] through all [nodes](Node) of a
//! store, records each call and its result, and judges them. A system takes part by implementing
//! [`Store`]; [`stores`] has TranDB, etcd and Redis. `trandb verify` is the command for it.
//!
//! The four workloads of [`Workload`] run in *rounds*. Each round has fresh keys and a history of
//! its own, which `trandb-checker` judges while the clients are in later rounds. The other workloads
//! are *scenarios*: their keys outlive rounds, and their clients judge the responses themselves.
//!
//! Invariants:
//!
//! - A write counts as failed only if it certainly did not happen. Any other write without a
//!   response may take effect at any later time, or never.
//! - A run writes and deletes only below a prefix of its own, `PREFIX/run-ID/`.
//! - Keys, bytes and memory are bounded, whatever the duration.
//! - A run without enough evidence is [undecided](Verdict::Undecided), never passed.
//!
//! Tests: `tests/simulated` has a store with a defect for each check; `integration-tests/tests/verify`
//! runs the command against real servers.

mod anomaly;
mod audit;
mod clients;
mod context;
mod feeds;
mod findings;
mod history;
mod keyspace;
mod node;
mod options;
mod report;
mod round;
mod run;
mod scenarios;
mod statistics;
mod store;
pub mod stores;
mod suite;
mod transaction;
mod watchers;
mod workload;
mod workloads;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use tokio_util::sync::CancellationToken;

pub use crate::{
    anomaly::{Anomaly, Step},
    keyspace::SetupError,
    node::Node,
    options::Options,
    report::{Counts, NodeReport, Phase, PhaseReport, Report, Verdict},
    run::{Control, run, run_suite},
    store::{Check, Entry, Error, Snapshot, Store, Watch, WatchEvent, Write},
    suite::{Skipped, Suite},
    transaction::{Condition, Mutation, Page, Results, Transaction},
    workload::{Workload, WorkloadKind},
};

/// Locks a mutex. A panic ends the whole run, so poisoning carries no information.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
