//! Scenarios: the complete input of a run, drawn from one seed. A scenario can be printed, stored,
//! changed and run again.
//!
//! Inputs vary as much as faults: each scenario draws its own number of clients, keys and shards,
//! the sizes of values, and the limits of the server.

mod cluster_plan;
mod deployment;
mod failpoint;
mod limits;
mod shrink;

use std::fmt;

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use trandb_common::Partitioning;
use trandb_database::shards::founding_layout;
use trandb_engine::Layout;
use trandb_model::generator::Program;

pub use self::shrink::{ScenarioTree, shrink, strategy};
pub use self::{
    cluster_plan::ClusterPlan,
    deployment::{Deployment, Operation, Rehearsal},
    failpoint::{CommitStage, Failpoint, FaultAction, TransactionKind},
    limits::SmallLimits,
};
use crate::{
    faults::{
        Swarm,
        lock_contention::{self, LockContention},
        restarts::Restarts,
        shards::ShardFaults,
    },
    seed::Seed,
    workloads::{self, Call, Content, Schedule, Workload},
};

/// Input of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scenario {
    /// Seed of the scenario, and of everything drawn during the run.
    pub seed: Seed,
    /// Name of the workload.
    pub workload: String,
    /// Calls of the clients, with their network faults.
    pub schedule: Schedule,
    /// Faults between the server and its shards.
    pub shard_faults: ShardFaults,
    /// Locks held during the run.
    pub lock_contention: Vec<LockContention>,
    /// Restarts of a simulated single server. `None` in other runners.
    #[serde(default)]
    pub restarts: Option<Restarts>,
    /// Settings of the server.
    pub setup: Setup,
    /// Size and faults of a simulated cluster. `None` in other runners.
    #[serde(default)]
    pub cluster_plan: Option<ClusterPlan>,
    /// A [program](crate::programs) that runs beside the clients.
    #[serde(default)]
    pub program: Option<Program>,
    /// Whether a continuous backup and a mirror run beside the program.
    #[serde(default)]
    pub has_copies: bool,
    /// The limits that a simulation lowers.
    #[serde(default)]
    pub limits: SmallLimits,
}

/// Settings of the server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    /// Number of shards.
    pub shards: u16,
    /// Epoch of the versions.
    pub epoch: u64,
    /// Memory limit in bytes.
    pub memory_bytes_max: u64,
    /// Limit for requests and responses in flight, in bytes.
    pub in_flight_bytes_max: u64,
    /// Timeout of a request body, in milliseconds.
    pub body_timeout_ms: u64,
}

/// Limits that no scenario reaches.
const UNLIMITED_MEMORY_BYTES: u64 = 1 << 30;
const UNLIMITED_IN_FLIGHT_BYTES: u64 = 64 << 20;
const DEFAULT_BODY_TIMEOUT_MS: u64 = 30_000;

impl Setup {
    /// Returns settings without effective limits.
    pub fn unlimited(shards: u16, epoch: u64) -> Self {
        Self {
            shards,
            epoch,
            memory_bytes_max: UNLIMITED_MEMORY_BYTES,
            in_flight_bytes_max: UNLIMITED_IN_FLIGHT_BYTES,
            body_timeout_ms: DEFAULT_BODY_TIMEOUT_MS,
        }
    }

    fn draw(swarm: &mut Swarm, rng: &mut Rng, schedule: &Schedule) -> Self {
        let shards = *rng.choice(&[1, 2, 3, 8, 64]).unwrap_or(&1);
        // Neither 0 nor beyond the integers of a history.
        let mut setup = Self::unlimited(shards, rng.u64(1..1 << 62));
        let written = schedule.steps().flat_map(|step| step.call.contents());
        let written = written.map(Content::size);
        let (largest, all) = written.fold((0, 0), |(largest, all), size| {
            (size.max(largest), all + size)
        });
        if swarm.draw_enabled() {
            // Between a quarter of the required memory and slightly more than all of it.
            let keys = schedule.keys().len() as u64;
            let needed = all.min(largest * keys) + 70 * keys;
            setup.memory_bytes_max = rng.u64(needed / 4..=needed + 1);
        }
        if swarm.draw_enabled() {
            let largest = schedule
                .steps()
                .map(|step| estimate_body_size(&step.call))
                .max();
            setup.in_flight_bytes_max = rng.u64(1..=1 + 3 * largest.unwrap_or(0));
        }
        if swarm.draw_enabled() {
            setup.body_timeout_ms = rng.u64(1..=100);
        }
        setup
    }
}

/// Estimates the size of a request body.
fn estimate_body_size(call: &Call) -> u64 {
    let values: u64 = call.contents().into_iter().map(Content::size).sum();
    match call {
        // Values, keys and the framing of the operations.
        Call::Transaction(_) | Call::GetMany { .. } => values + 60 + 40 * call.keys().len() as u64,
        _ => values,
    }
}

impl Scenario {
    /// Draws a workload and a scenario for it.
    pub fn draw(seed: Seed) -> Self {
        let workload = seed.rng("workload").choice(workloads::ALL);
        Self::for_workload(workload.expect("there are workloads"), seed)
    }

    /// Draws a scenario for a workload.
    ///
    /// The names of the random streams are part of a seed's meaning: renaming one changes every
    /// run.
    pub fn for_workload(workload: &Workload, seed: Seed) -> Self {
        let mut schedule = Schedule::draw(workload, &mut seed.rng("traffic"));
        let mut swarm = Swarm::draw(seed.rng("swarm"));
        swarm.add_network_faults(&mut schedule);
        let transactional = workload.transactional;
        let shard_faults =
            ShardFaults::draw(&mut swarm, &mut seed.rng("seam faults"), transactional);
        let keys: Vec<String> = schedule.keys().into_iter().collect();
        let lock_contention =
            lock_contention::draw(&mut swarm, &mut seed.rng("disturbances"), &keys);
        let setup = Setup::draw(&mut swarm, &mut seed.rng("setup"), &schedule);
        Self {
            seed,
            workload: workload.name.to_owned(),
            schedule,
            shard_faults,
            lock_contention,
            restarts: None,
            setup,
            cluster_plan: None,
            program: None,
            has_copies: false,
            limits: SmallLimits::default(),
        }
    }

    /// The disks and the operations of a simulated cluster.
    pub fn deployment(&self) -> Option<&Deployment> {
        self.cluster_plan.as_ref()?.deployment.as_ref()
    }

    /// The patterns of the program.
    pub fn partitioning(&self) -> Partitioning {
        let patterns = self.program.iter().flat_map(|program| &program.partitions);
        Partitioning::new(patterns).expect("legal patterns")
    }

    /// The layout at the start. Most clusters with one shard get their patterns only with their first doubling.
    pub fn founding_layout(&self) -> Layout {
        let count = self.setup.shards.try_into().expect("a scenario has shards");
        if self.cluster_plan.is_some()
            && self.setup.shards == 1
            && self.seed.rng("founding").u8(..4) > 0
        {
            return Layout::from(count);
        }
        founding_layout(count, &self.partitioning())
    }

    /// Whether the schedule contains transactions.
    pub fn is_transactional(&self) -> bool {
        let transactional =
            |call: &Call| matches!(call, Call::Transaction(_) | Call::GetMany { .. });
        self.schedule.steps().any(|step| transactional(&step.call))
    }

    /// Whether the scenario has no faults and no effective limits.
    pub fn is_fault_free(&self) -> bool {
        let troubled = |step: &workloads::Step| step.delivery.fault.is_some();
        self.shard_faults.is_empty()
            && self.lock_contention.is_empty()
            && self.restarts.is_none()
            && !self.schedule.steps().any(troubled)
            && self.setup == Setup::unlimited(self.setup.shards, self.setup.epoch)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let setup = &self.setup;
        writeln!(f, "workload {}, seed {}", self.workload, self.seed)?;
        write!(f, "{} shard(s)", setup.shards)?;
        for (limit, ample, what) in [
            (
                setup.memory_bytes_max,
                UNLIMITED_MEMORY_BYTES,
                "bytes of memory",
            ),
            (
                setup.in_flight_bytes_max,
                UNLIMITED_IN_FLIGHT_BYTES,
                "bytes in flight",
            ),
            (
                setup.body_timeout_ms,
                DEFAULT_BODY_TIMEOUT_MS,
                "ms for a body",
            ),
        ] {
            if limit != ample {
                write!(f, ", {limit} {what}")?;
            }
        }
        writeln!(f)?;
        if !self.shard_faults.is_empty() {
            writeln!(f, "seam: {}", self.shard_faults)?;
        }
        for lock in &self.lock_contention {
            writeln!(f, "{lock}")?;
        }
        if let Some(restarts) = &self.restarts {
            writeln!(f, "{restarts}")?;
        }
        if let Some(plan) = &self.cluster_plan {
            plan.fmt(f)?;
        }
        if let Some(program) = &self.program {
            writeln!(f, "program: {program}")?;
        }
        if self.has_copies {
            writeln!(f, "with a continuous backup and a mirror")?;
        }
        if !self.limits.0.is_empty() {
            writeln!(f, "limits: {:?}", self.limits.0)?;
        }
        self.schedule.fmt(f)
    }
}
