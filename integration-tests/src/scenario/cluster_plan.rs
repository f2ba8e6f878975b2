//! Faults of a simulated cluster, drawn from the scenario's seed.

use std::{fmt, ops::Range, time::Duration};

use serde::{Deserialize, Serialize};
use trandb_database::protocol::{ProtocolVersion, SUPPORTED};
use trandb_simulation::{ClockRate, Fault, FaultKind, draw_faults};

use super::{
    deployment::{Deployment, Operation},
    failpoint::{CommitStage, Failpoint, FaultAction},
};
use crate::{faults::weak_spots::WeakSpots, seed::Seed};

/// Size and faults of a cluster. Times are in milliseconds after the clients started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterPlan {
    /// Final number of hosts, numbered from 1. Each runs one node at a time.
    pub hosts: usize,
    /// Number of hosts whose nodes bootstrap the cluster.
    pub initial_hosts: usize,
    /// Time at which the nodes of the other hosts join.
    pub join_ms: u64,
    /// Replicas per shard, or one per node if there are fewer nodes.
    pub replicas: u8,
    /// Offsets of the wall clocks, in milliseconds. Each host has its own, and the first host takes another one
    /// at each start.
    pub clock_offsets_ms: Vec<u64>,
    /// Size at which logs are compacted, in bytes.
    pub log_compact_at_bytes: usize,
    /// Faults of processes and links, by time.
    pub faults: Vec<(u64, Fault)>,
    /// Faults triggered by transactions.
    pub failpoints: Vec<Failpoint>,
    /// Time at which all faults end.
    pub faults_end_ms: u64,
    /// The protocol version at which the cluster stays, as during an upgrade. By default the newest.
    #[serde(default)]
    pub held_protocol: Option<ProtocolVersion>,
    /// The disks and the operator. Without them the nodes are in memory, and only one is missing at a time.
    #[serde(default)]
    pub deployment: Option<Deployment>,
    /// The weak spots at the calls between the nodes, and at their disks.
    #[serde(default)]
    pub weak_spots: Option<WeakSpots>,
}

/// Largest offset between two clocks: six hours, in milliseconds.
const CLOCK_OFFSET_MS_MAX: u64 = 6 * 3_600_000;

/// The time after a crash in which all shards get new leaders, and the keys of the crashed node's transactions are
/// unlocked. The manual promises about 0.3 s.
const CRASH_OVER_MS: u64 = 1_000;

/// The time in which a new node joins. It is not ready before, and refuses requests.
const JOIN_OVER_MS: u64 = 1_000;

/// The time in which a cluster gets over any other fault. The manual promises 4 s for the locks of a lost coordinator,
/// and a failpoint may delay that loss by 3 s.
const FAULT_OVER_MS: u64 = 10_000;

impl ClusterPlan {
    /// Creates a plan without faults.
    pub fn fault_free(hosts: usize) -> Self {
        Self {
            hosts,
            initial_hosts: hosts,
            join_ms: 0,
            replicas: 3,
            clock_offsets_ms: vec![0],
            log_compact_at_bytes: 20_000,
            faults: Vec::new(),
            failpoints: Vec::new(),
            faults_end_ms: 2_000,
            held_protocol: None,
            deployment: None,
            weak_spots: None,
        }
    }

    /// Draws the size of the cluster and its faults. A tenth of the plans have none.
    pub fn from_seed(seed: Seed) -> Self {
        const SIZES: [(usize, usize); 8] = [
            (3, 3),
            (3, 3),
            (3, 3),
            (3, 3),
            (3, 3),
            (4, 3),
            (4, 4),
            (5, 5),
        ];
        let mut rng = seed.rng("nodes");
        let (hosts, initial_hosts) = *rng.choice(&SIZES).unwrap_or(&SIZES[0]);
        let faults_end_ms = rng.u64(2_000..6_000);
        let mut plan = Self {
            initial_hosts,
            join_ms: rng.u64(..faults_end_ms),
            replicas: *rng.choice(&[3, 5]).unwrap_or(&3),
            log_compact_at_bytes: *rng.choice(&[5_000, 20_000, 10_000_000]).unwrap_or(&5_000),
            faults_end_ms,
            ..Self::fault_free(hosts)
        };
        if rng.u8(..10) == 0 {
            return plan;
        }
        let more = [
            Fault::LOSS,
            Fault::STOP,
            Fault::TRANSFER_LEADER,
            Fault::COMPACT_LOGS,
        ];
        let mut kinds: Vec<FaultKind> = [Fault::KINDS, &more].concat();
        // A cluster of three needs each of its nodes.
        if hosts > 3 {
            kinds.push(Fault::REMOVE);
        }
        let times = (rng.u64(..1_000), plan.faults_end_ms);
        plan.faults = draw_faults(&mut rng, hosts, times, &kinds);
        if hosts > 3 {
            let mut rng = seed.rng("replicas");
            for _ in 0..rng.u8(..4) {
                let change = Fault::SET_REPLICAS(&mut rng, hosts);
                plan.faults.push((rng.u64(..plan.faults_end_ms), change));
            }
            plan.faults.sort_by_key(|(at, _)| *at);
        }
        if rng.bool() {
            let failpoints = 0..rng.u64(1..4);
            plan.failpoints = failpoints
                .map(|_| draw_failpoint(&mut rng, plan.faults_end_ms))
                .collect();
        }
        if rng.u8(..4) == 0 {
            let clocks = (0..2 * hosts).map(|_| rng.u64(..CLOCK_OFFSET_MS_MAX));
            plan.clock_offsets_ms = clocks.collect();
        }
        if seed.rng("resharding").bool() {
            plan.add_resharding(seed);
        }
        plan
    }

    /// Draws the cluster of a race. Its shards split, or its leaders fail, or both.
    pub fn of_race(seed: Seed) -> Self {
        let rng = &mut seed.rng("faults of a race");
        let mut plan = Self {
            replicas: *rng.choice(&[3, 5]).unwrap_or(&3),
            log_compact_at_bytes: *rng.choice(&[5_000, 10_000_000]).unwrap_or(&5_000),
            faults_end_ms: 5_000,
            ..Self::fault_free(*rng.choice(&[3, 3, 5]).unwrap_or(&3))
        };
        let (splits, fails) = [(true, false), (false, true), (true, true)][rng.usize(..3)];
        if splits {
            let (host, doublings) = (1, rng.usize(1..=2));
            plan.faults
                .push((rng.u64(..1_000), Fault::Reshard { host, doublings }));
        }
        // Each fault hits a round of calls.
        let mut crashes = seed.rng("crash of a race");
        if fails && crashes.u8(..4) == 0 {
            let crash = Fault::CrashLeader { back_ms: 3_500 };
            plan.faults.push((1_000 + crashes.u64(..300), crash));
            return plan;
        }
        for round_ms in [1_000, 3_000].into_iter().filter(|_| fails) {
            let at = round_ms + rng.u64(..300);
            let faults = draw_leader_faults(rng, plan.hosts);
            plan.faults
                .extend(faults.into_iter().map(|fault| (at, fault)));
            plan.faults.push((at + rng.u64(500..1_700), Fault::Heal));
            plan.failpoints
                .extend(rng.bool().then(|| draw_failpoint(rng, at)));
        }
        plan
    }

    /// The period in which no call may fail because of the plan. Returns `None` for a deployment.
    pub fn calm(&self) -> Option<Range<Duration>> {
        let has_others = !self.failpoints.is_empty() || self.weak_spots.is_some();
        let ms = Duration::from_millis;
        let calm = match self.faults[..] {
            [] | [(_, Fault::Reshard { .. })] if !has_others => Duration::ZERO..Duration::MAX,
            // The node refuses requests while it starts again.
            [(at, Fault::CrashLeader { back_ms })] if !has_others => {
                ms(at + CRASH_OVER_MS)..ms(at + back_ms)
            }
            _ => ms(self.faults_end_ms + FAULT_OVER_MS)..Duration::MAX,
        };
        let has_newcomers = self.initial_hosts < self.hosts;
        let joined = has_newcomers.then(|| ms(self.join_ms + JOIN_OVER_MS));
        let start = calm.start.max(joined.unwrap_or_default());
        self.deployment.is_none().then_some(start..calm.end)
    }

    /// Whether a fault doubles the shards.
    pub fn has_resharding(&self) -> bool {
        self.faults
            .iter()
            .any(|(_, fault)| matches!(fault, Fault::Reshard { .. }))
    }

    /// Draws a cluster with a [`Deployment`]. Half of the plans also have faults of links and processes.
    pub fn of_deployment(seed: Seed) -> Self {
        let mut rng = seed.rng("deployment");
        let hosts = *rng.choice(&[3, 3, 3, 4, 4, 5]).unwrap_or(&3);
        let deployment = Deployment {
            loses_a_survivor: seed.rng("survivors").bool(),
            crashes_voters: seed.rng("voters").u8(..3) == 0,
            ..Deployment::draw(&mut rng, hosts)
        };
        let has_upgrade = deployment.has(|it| matches!(it, Operation::Upgrade(..)));
        let is_interrupted = deployment.has(|it| matches!(it, Operation::InterruptRecovery(..)));
        // A recovery raises a held version too.
        let has_recovery =
            deployment.has(|it| it.recovers() || matches!(it, Operation::Rehearse(..)));
        let is_held = has_upgrade || has_recovery && seed.rng("held version").bool();
        let mut plan = Self {
            initial_hosts: if deployment.begins_alone {
                1
            } else {
                rng.usize(3..=hosts)
            },
            log_compact_at_bytes: *rng.choice(&[5_000, 20_000, 10_000_000]).unwrap_or(&5_000),
            faults_end_ms: rng.u64(5_000..20_000),
            held_protocol: is_held.then_some(SUPPORTED.oldest),
            deployment: Some(deployment),
            ..Self::fault_free(hosts)
        };
        // Two survivors of three nodes need no recovery.
        if is_interrupted && plan.initial_hosts == 3 {
            (plan.hosts, plan.initial_hosts) = (hosts.max(4), hosts.max(4));
        }
        if rng.u8(..4) == 0 {
            let drift = |host| {
                (
                    0,
                    Fault::Drift {
                        host,
                        rate: ClockRate::draw(&mut rng),
                    },
                )
            };
            plan.faults.extend((1..=hosts).map(drift));
        }
        if rng.bool() {
            let more = [Fault::LOSS, Fault::TRANSFER_LEADER, Fault::COMPACT_LOGS];
            let kinds: Vec<FaultKind> = [Fault::KINDS, &more].concat();
            plan.faults.extend(draw_faults(
                &mut rng,
                hosts,
                (0, plan.faults_end_ms),
                &kinds,
            ));
            plan.faults.push((plan.faults_end_ms + 1_500, Fault::Heal));
            plan.failpoints = (0..rng.u8(..3))
                .map(|_| draw_failpoint(&mut rng, plan.faults_end_ms))
                .collect();
        }
        // A write that is held back could reach the keys of the next program.
        plan.faults.retain(|(_, fault)| !holds_messages(*fault));
        plan.failpoints
            .retain(|it| it.action != FaultAction::HoldCoordinatorMessages);
        plan
    }

    /// Whether messages may be delayed for seconds.
    pub fn holds_messages(&self) -> bool {
        self.faults.iter().any(|(_, fault)| holds_messages(*fault))
            || self
                .failpoints
                .iter()
                .any(|it| it.action == FaultAction::HoldCoordinatorMessages)
    }

    /// Whether some clock runs fast.
    pub fn has_drift(&self) -> bool {
        self.faults
            .iter()
            .any(|(_, fault)| matches!(fault, Fault::Drift { .. }))
    }

    /// Doubles the shards early in the faults, with up to two failpoints in the splits.
    pub fn add_resharding(&mut self, seed: Seed) {
        let mut rng = seed.rng("splits");
        let at = rng.u64(..self.faults_end_ms / 3);
        self.faults
            .push((at, Fault::RESHARD(&mut rng, self.initial_hosts)));
        self.faults.sort_by_key(|(at, _)| *at);
        for _ in 0..rng.u8(..3) {
            let stage = *rng
                .choice(CommitStage::OF_SPLIT)
                .unwrap_or(&CommitStage::ParentFrozen);
            self.failpoints.push(Failpoint {
                stage,
                ..draw_failpoint(&mut rng, at + 1)
            });
        }
    }
}

fn holds_messages(fault: Fault) -> bool {
    matches!(
        fault,
        Fault::HoldMessages { .. } | Fault::HoldHostMessages { .. } | Fault::HoldLeaderMessages
    )
}

/// Draws faults of one moment, after which most leaders still run and do not know of their successors.
fn draw_leader_faults(rng: &mut fastrand::Rng, hosts: usize) -> Vec<Fault> {
    let mut faults = Vec::from_iter(rng.bool().then_some(Fault::ResetLeaderConnections));
    match rng.u8(..6) {
        0 => faults.push(Fault::IsolateLeader),
        1 => faults.push(Fault::DeafenLeader),
        2 => faults.push(Fault::CrashLeader { back_ms: 300 }),
        3 => faults.push(Fault::HoldLeaderMessages),
        // The leader keeps a minority.
        _ => {
            let lost = hosts / 2 - 1..hosts - 1;
            faults.extend(lost.map(|nth| Fault::PartitionFollower { nth }));
        }
    }
    faults.extend(rng.bool().then_some(Fault::TransferLeader));
    faults
}

fn draw_failpoint(rng: &mut fastrand::Rng, before_ms: u64) -> Failpoint {
    let stages = [
        CommitStage::Prepared,
        CommitStage::BeforeCommit,
        CommitStage::AfterCommit,
        CommitStage::BeforeAbort,
        CommitStage::Finalized,
    ];
    let actions = [
        FaultAction::CrashCoordinator,
        FaultAction::IsolateCoordinator,
        FaultAction::HoldCoordinatorMessages,
        FaultAction::CrashLeader,
        FaultAction::IsolateLeader,
        FaultAction::CrashCoordinatorIsolateLeader,
        FaultAction::PauseCoordinatorTask,
        FaultAction::RepeatCommand,
        FaultAction::SendSnapshot,
    ];
    Failpoint {
        armed_ms: rng.u64(..before_ms),
        stage: *rng.choice(&stages).unwrap_or(&CommitStage::Prepared),
        kind: None,
        action: *rng
            .choice(&actions)
            .unwrap_or(&FaultAction::CrashCoordinatorIsolateLeader),
        delay_ms: rng.u64(50..1_500),
    }
}

/// An edit that makes a plan smaller.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PlanEdit {
    Faults { from: usize, count: usize },
    Failpoints { from: usize, count: usize },
    Operations { from: usize, count: usize },
    Clocks,
    WeakSpots,
}

impl ClusterPlan {
    /// Returns all edits: for each kind, the largest first.
    pub(crate) fn edits(&self) -> Vec<PlanEdit> {
        let mut edits = Vec::new();
        let faults = |(from, count)| PlanEdit::Faults { from, count };
        edits.extend(shrinking_ranges(self.faults.len()).map(faults));
        let failpoints = |(from, count)| PlanEdit::Failpoints { from, count };
        edits.extend(shrinking_ranges(self.failpoints.len()).map(failpoints));
        let operations = self.deployment.as_ref().map_or(0, |it| it.operations.len());
        edits.extend(
            shrinking_ranges(operations).map(|(from, count)| PlanEdit::Operations { from, count }),
        );
        edits.extend([PlanEdit::Clocks, PlanEdit::WeakSpots]);
        edits
    }

    /// Returns the plan without the part that `edit` names.
    pub(crate) fn without(&self, edit: PlanEdit) -> Self {
        fn drop_some<T>(all: &mut Vec<T>, from: usize, count: usize) {
            let end = (from + count).min(all.len());
            all.drain(from.min(end)..end);
        }
        let mut smaller = self.clone();
        match edit {
            PlanEdit::Faults { from, count } => drop_some(&mut smaller.faults, from, count),
            PlanEdit::Failpoints { from, count } => drop_some(&mut smaller.failpoints, from, count),
            PlanEdit::Operations { from, count } => {
                if let Some(deployment) = &mut smaller.deployment {
                    drop_some(&mut deployment.operations, from, count);
                }
            }
            PlanEdit::Clocks => smaller.clock_offsets_ms.fill(0),
            PlanEdit::WeakSpots => smaller.weak_spots = None,
        }
        smaller
    }
}

/// Returns ranges (start and length) to remove: everything, then halves, quarters and so on. Each
/// pass goes from the end to the start, so that a removal does not shift the ranges still to be
/// tried.
fn shrinking_ranges(length: usize) -> impl Iterator<Item = (usize, usize)> {
    let halves = |count: &usize| (*count > 1).then(|| count.div_ceil(2));
    let counts = std::iter::successors(Some(length).filter(|length| *length > 0), halves);
    counts.flat_map(move |count| {
        let from = (0..length).step_by(count).rev();
        from.map(move |from| (from, count))
    })
}

impl fmt::Display for ClusterPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            hosts,
            initial_hosts,
            join_ms,
            replicas,
            clock_offsets_ms,
            log_compact_at_bytes,
            faults,
            failpoints,
            faults_end_ms,
            held_protocol,
            deployment,
            weak_spots,
        } = self;
        write!(f, "{hosts} nodes")?;
        if let Some(version) = held_protocol {
            write!(f, " at protocol version {version}")?;
        }
        if initial_hosts < hosts {
            write!(f, ", {initial_hosts} at first and all after {join_ms} ms")?;
        }
        writeln!(
            f,
            ", {replicas} replicas, clock offsets {clock_offsets_ms:?} ms, log compaction at \
             {log_compact_at_bytes} bytes, faults end after {faults_end_ms} ms"
        )?;
        if let Some(deployment) = deployment {
            writeln!(f, "{deployment}")?;
        }
        if let Some(spots) = weak_spots {
            writeln!(f, "{spots:?}")?;
        }
        for (at, fault) in faults {
            writeln!(f, "{at:>7} ms  {fault:?}")?;
        }
        for failpoint in failpoints {
            writeln!(f, "{failpoint:?}")?;
        }
        Ok(())
    }
}
