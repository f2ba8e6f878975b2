//! Deterministic simulation of clusters.
//!
//! `Hosts` starts and crashes processes in a network in which everything follows from a seed. A node
//! joins it through `SimulatedNetwork`. `Fault` disturbs links, clocks and processes, and
//! `AdminQueues` carries an operator's requests. A test is the `Driver`: `Invariants` checks all
//! nodes after every tick, the [`ledger`] judges the replies to clients, and `for_each_seed` runs many seeds.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use trandb_cluster::task;
use turmoil::Builder;

mod admin;
mod clock;
mod connection;
mod disk;
mod driver;
mod fault;
mod hosts;
mod invariants;
pub mod ledger;
mod seeds;
mod shared_state;

pub use admin::{AdminAction, AdminQueues};
pub use clock::ClockRate;
pub use connection::{SimulatedListener, SimulatedNetwork, sent_totals};
pub use disk::{journal_options, load_node, write_journal};
pub use driver::Driver;
pub use fault::{Fault, FaultKind, ProcessFault, draw_faults};
pub use hosts::Hosts;
pub use invariants::{
    AtomicCommitment, ElectionSafety, HonestStatus, Invariants, KeptCopies, KnownVoters,
    LogMatching, PersistentState, RequestedSettings, StateMachineSafety, TickReport, UniqueNodeIds,
    check_stored_epochs, child_lacks_voters, find_divergence, find_membership_divergence,
    find_orphaned_locks, replica_hosts, unfinished_split,
};
pub use seeds::{env_number, for_each_seed};
pub use shared_state::SharedState;
pub use task::{spawn, with_seed};

/// The step of simulated time.
pub const TICK: Duration = Duration::from_millis(2);

/// The port of every host for its peers.
pub const PEER_PORT: u16 = 8081;

/// The shortest latency of a message.
const LATENCY_MIN: Duration = Duration::from_millis(1);

/// The longest latency of a message without faults.
pub const LATENCY_MAX: Duration = Duration::from_millis(10);

/// The simulator's time since the start of the run. The caller must be a simulated process.
pub fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// The name of a host in the simulated network. Hosts count from 1.
pub fn host_name(host: usize) -> String {
    format!("n{host}")
}

/// The zone of a host, in a cluster with zones.
pub fn zone_name(host: usize) -> String {
    format!("z{}", host % 3)
}

/// The address of a host for its peers.
pub fn peer_address(host: usize) -> String {
    format!("{}:{PEER_PORT}", host_name(host))
}

/// Aligns the ids of tokio's tasks, so that each run starts with the same remainder. Task ids are
/// counted per process. tokio keeps the tasks of a runtime in several lists by the remainder of
/// their ids, and drops them list by list when a simulated process ends.
fn align_task_ids() {
    const LISTS: u64 = 4;
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("a runtime without drivers");
    runtime.block_on(async {
        let id = || tokio::spawn(async {}).id().to_string();
        while !id().parse().is_ok_and(|id: u64| id.is_multiple_of(LISTS)) {}
    });
}

/// Builds a network in which everything follows from `seed`. A process can run one at a time.
pub fn network(seed: u64) -> Builder {
    task::simulate();
    align_task_ids();
    let mut builder = Builder::new();
    builder
        .simulation_duration(Duration::from_hours(1))
        .tick_duration(TICK)
        .min_message_latency(LATENCY_MIN)
        .max_message_latency(LATENCY_MAX)
        .tcp_capacity(4_096)
        .rng_seed(seed);
    builder
}

/// Returns a source of non-zero numbers for [`Config::random`](trandb_cluster::node::Config::random).
pub fn random_source(rng: fastrand::Rng) -> Arc<dyn Fn() -> u128 + Send + Sync> {
    let rng = Mutex::new(rng);
    Arc::new(move || rng.lock().unwrap_or_else(PoisonError::into_inner).u128(1..))
}
