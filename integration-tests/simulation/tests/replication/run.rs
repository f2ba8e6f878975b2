//! Runs a plan: first with faults, then without, until all nodes are ready and equal.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    panic::{self, AssertUnwindSafe},
    sync::Arc,
    time::Duration,
};

use trandb_cluster::{
    cluster_map::{ClusterMap, MemberState},
    group::Role,
};
use trandb_engine::{Layout, ShardId, route};
use trandb_simulation::{
    Driver, Fault, Hosts, Invariants, ProcessFault, find_divergence, find_membership_divergence,
    host_name, ledger::Ledger, replica_hosts,
};

use super::{
    host,
    ledger_client::decode_read,
    plan::{DiskPlan, Plan, QuorumLoss},
    world::{Counts, Shared, World},
};

mod changes;
mod disks;
mod power_cuts;

/// The interval of checks that take longer than a tick.
const CHECK_INTERVAL_TICKS: usize = 10;

/// The time limit for agreement after the last fault.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(40);

/// The pause of the clients before a quorum loss.
const PAUSE_BEFORE_LOSS: Duration = Duration::from_secs(1);

/// The isolation of a node that is treated as dead but survives, in milliseconds.
const ISOLATION_MS: u64 = 6_000;

/// The downtime of the other nodes after a quorum loss, in milliseconds.
const RESTART_DELAY_MS: u64 = 1_500;

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// A hash, equal for equal runs.
    pub(crate) trace: u64,
    pub(crate) counts: Counts,
    /// The simulated time of the run.
    pub(crate) duration: Duration,
    /// The time of the last write through each host.
    pub(crate) last_written: BTreeMap<usize, Duration>,
    /// The hosts that have refused a request.
    pub(crate) refusing: BTreeSet<usize>,
    /// The number of writes, syncs and renames on the disk of each host.
    pub(crate) disk_operations: BTreeMap<usize, u64>,
    /// The number of snapshots that the shard replicas of the latest process have installed.
    pub(crate) snapshots_of_latest: usize,
    /// The first violation.
    pub(crate) violation: Option<String>,
}

struct Run<'a> {
    hosts: Hosts<'a>,
    plan: Arc<Plan>,
    world: Shared,
    faults: VecDeque<(u64, Fault)>,
    /// Pending quorum losses.
    quorum_losses: VecDeque<QuorumLoss>,
    /// The hosts of the expected members, after the membership changes so far.
    members: BTreeSet<usize>,
    invariants: Invariants,
    /// The plan of the disks, without the power cuts that are over.
    disks: DiskPlan,
    /// Whether a follower of the first shard had a joint configuration after the last tick.
    is_joint: bool,
}

/// Runs `plan` to its end, or to the first violation.
pub(crate) fn run(plan: &Plan) -> Outcome {
    let world = Shared::default();
    world.lock().ledger = Ledger::new(plan.keys, plan.key_bytes, plan.has_drift());
    let mut run = Run::new(plan, &world);
    let played = panic::catch_unwind(AssertUnwindSafe(|| run.play()));
    let duration = run.now();
    let violation = if let Ok(played) = played {
        played.err()
    } else {
        // After a panic the runtime is broken: dropping it would abort this process.
        std::mem::forget(run);
        Some("a panic, see above".to_owned())
    };
    let mut world = world.lock();
    let latest = world.nodes.values().max_by_key(|(process, _)| *process);
    let replicas = latest.and_then(|(_, node)| node.progress());
    let shards = replicas
        .iter()
        .flatten()
        .filter(|it| it.group.shard().is_some());
    let snapshots_of_latest = shards.map(|it| it.installed_snapshots).sum();
    // The remaining nodes must be dropped outside of their runtime.
    world.nodes.clear();
    Outcome {
        trace: world.trace.hash(),
        counts: world.counts.clone(),
        duration,
        disk_operations: world
            .disks
            .iter()
            .map(|(host, (_, disk))| (*host, disk.operations()))
            .collect(),
        last_written: world.last_written.clone(),
        refusing: world.refusing.clone(),
        snapshots_of_latest,
        violation: violation.map(|violation| world.trace.explain(&violation)),
    }
}

impl Driver for Run<'_> {
    fn now(&self) -> Duration {
        self.hosts.now()
    }

    fn advance(&mut self) -> Result<(), String> {
        for _ in 0..CHECK_INTERVAL_TICKS {
            self.inject();
            self.tick()?;
        }
        Ok(())
    }
}

impl Run<'_> {
    fn new(plan: &Plan, world: &Shared) -> Self {
        let plan = Arc::new(plan.clone());
        let process = {
            let (plan, world) = (Arc::clone(&plan), world.clone());
            move |host| host::run(host, Arc::clone(&plan), world.clone())
        };
        let mut hosts = Hosts::new(plan.seed, plan.hosts, process.clone());
        if plan.duplicate_name.is_some() {
            let host = plan.hosts + 1;
            hosts
                .simulator()
                .host(host_name(host), move || process(host));
        }
        if !plan.changes.is_empty() {
            for host in plan.founders + 1..=plan.hosts {
                // The host starts when it joins.
                hosts.crash(host);
            }
        }
        Self {
            hosts,
            faults: plan.faults.iter().copied().collect(),
            quorum_losses: plan.quorum_losses.iter().copied().collect(),
            members: (1..=plan.founders).collect(),
            disks: plan.disks.clone().unwrap_or_default(),
            plan,
            world: world.clone(),
            invariants: Invariants::default(),
            is_joint: false,
        }
    }

    fn play(&mut self) -> Result<(), String> {
        if !self.plan.changes.is_empty() {
            self.play_changes()?;
        }
        while self.now() < Duration::from_millis(self.plan.faults_end_ms) {
            self.inject();
            self.interrupt_membership_change();
            self.lose_quorum();
            self.tick()?;
        }
        self.faults.clear();
        self.hosts.heal_all();
        {
            let mut world = self.world.lock();
            world.clients_paused = true;
            world.trace.add(format_args!("faults end"));
        }
        if let Some((_, host)) = self.plan.stops {
            self.hosts.start(host);
        }
        let end = self.now() + CONVERGENCE_TIMEOUT;
        self.advance()?;
        self.run_until(end, "no agreement after the last fault", |run| {
            let world = run.world.lock();
            find_divergence(world.members(), run.expected(&world))
        })?;
        let world = self.world.lock();
        let layout = world
            .members()
            .find_map(|(_, node)| node.map())
            .map(|map| map.layout());
        let layout = layout.ok_or("no member is left")?;
        self.check_converged(&world, layout)
    }

    /// Judges each counter of each replica like a read.
    fn check_converged(&self, world: &World, layout: Layout) -> Result<(), String> {
        for counter in 0..self.plan.keys {
            let call = world.ledger.read(counter, self.now());
            let shard = route(&call.key, layout);
            for host in replica_hosts(world.members(), shard) {
                let read = world.nodes[&host]
                    .1
                    .replica(shard, |_, it| it.read(&call.key));
                let reply = decode_read(read.ok_or("a voter has no replica")?);
                let verdict = world.ledger.judge(&call, reply, self.now());
                verdict.map_err(|anomaly| format!("the replica of host {host}: {anomaly}"))?;
            }
        }
        Ok(())
    }

    /// The expected number of members at the end.
    fn expected(&self, world: &World) -> usize {
        if self.plan.changes.is_empty() {
            world.expected_members(&self.plan)
        } else {
            self.members.len()
        }
    }

    fn compact_logs(&self) {
        self.world.lock().admin.compact_logs(self.plan.hosts);
    }

    fn tick(&mut self) -> Result<(), String> {
        let now = self.now();
        let restarts = std::mem::take(&mut self.world.lock().restarts);
        for (host, back_ms) in restarts {
            self.hosts.start_after(host, back_ms);
        }
        self.hosts.step()?;
        self.cut_power_if_due();
        let mut world = self.world.lock();
        if let Some(violation) = world.violation.take() {
            return Err(violation);
        }
        let nodes = world.nodes.iter();
        let nodes = nodes.map(|(host, (process, node))| (*host, *process, node));
        let report = self
            .invariants
            .check_tick(nodes, &world.admin, |_, shard| {
                world.ledger.check_replica(shard)
            })?;
        if now.as_millis().is_multiple_of(500) {
            let mut maps = world.nodes.values().filter_map(|(_, node)| node.map());
            let is_dead = |map: ClusterMap| {
                map.members()
                    .values()
                    .any(|one| one.state == MemberState::Dead)
            };
            world.counts.presumed_dead |= maps.any(is_dead);
        }
        world.counts.members += report.new_members.len();
        world.counts.elections += report.elections.len();
        world.counts.snapshots += report.snapshots;
        for line in report.new_members {
            world.trace.add(format_args!("{line}"));
        }
        Ok(())
    }

    fn inject(&mut self) {
        let now = self.now();
        let is_due = |(at, _): &mut (u64, Fault)| Duration::from_millis(*at) <= now;
        while let Some((_, fault)) = self.faults.pop_front_if(is_due) {
            self.world
                .lock()
                .trace
                .add(format_args!("{now:?} {fault:?}"));
            self.inject_one(fault);
        }
    }

    /// Injects the plan's joint fault. The successor of the leader then has to complete the change.
    fn interrupt_membership_change(&mut self) {
        let Some(fault) = self.plan.joint_fault else {
            return;
        };
        let is_joint = self.world.lock().nodes().any(|(_, node)| {
            node.replica(ShardId(0), |status, _| {
                status.role != Role::Leader && status.membership.is_joint()
            }) == Some(true)
        });
        if std::mem::replace(&mut self.is_joint, is_joint) || !is_joint {
            return;
        }
        let replicas = replica_hosts(self.world.lock().nodes(), ShardId(0));
        if let Some(ProcessFault::Crash { host, back_ms }) = self.hosts.inject(fault, &replicas) {
            if !self.world.lock().has_quorum_without(host) {
                return;
            }
            self.end_process(host);
            self.hosts.start_after(host, back_ms);
        }
        let mut world = self.world.lock();
        world.counts.joint_faults += usize::from(!replicas.is_empty());
        world
            .trace
            .add(format_args!("{fault:?} in a joint configuration"));
    }

    fn lose_quorum(&mut self) {
        let Some(loss) = self.quorum_losses.front().copied() else {
            return;
        };
        let (at, now) = (Duration::from_millis(loss.at_ms), self.now());
        if now + PAUSE_BEFORE_LOSS < at {
            return;
        }
        {
            let mut world = self.world.lock();
            world.clients_paused = true;
            // The survivor needs every acknowledged write.
            let is_diverged = || find_divergence(world.members(), self.plan.hosts).is_some();
            if now < at || is_diverged() {
                return;
            }
            world.survivor = Some(loss.survivor);
            world.trace.add(format_args!("{now:?} {loss:?}"));
        }
        self.quorum_losses.pop_front();
        if let Some(host) = loss.isolated {
            self.inject_one(Fault::Isolate { host });
            let now = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
            self.faults.push_front((now + ISOLATION_MS, Fault::Heal));
        }
        let is_alive = |host: &usize| *host == loss.survivor || Some(*host) == loss.isolated;
        for host in (1..=self.plan.hosts).filter(|host| !is_alive(host)) {
            {
                let mut world = self.world.lock();
                world.trace.add(format_args!("{now:?} {host} crashes"));
                world.disks.remove(&host);
            }
            self.end_process(host);
            self.hosts.start_after(host, RESTART_DELAY_MS);
        }
    }

    fn inject_one(&mut self, fault: Fault) {
        let replicas = replica_hosts(self.world.lock().nodes(), ShardId(0));
        match self.hosts.inject(fault, &replicas) {
            Some(ProcessFault::Crash { host, back_ms }) => self.crash(host, back_ms),
            Some(ProcessFault::TransferLeader) => {
                self.world
                    .lock()
                    .admin
                    .transfer_leader(ShardId(0), &replicas);
            }
            Some(ProcessFault::CompactLogs) => self.compact_logs(),
            Some(other) => panic!("unsupported fault: {other:?}"),
            None => {}
        }
    }

    fn end_process(&mut self, host: usize) {
        {
            let mut world = self.world.lock();
            let status = world
                .nodes
                .remove(&host)
                .and_then(|(_, node)| node.status());
            if let Some(status) = status.filter(|_| self.plan.disks.is_some()) {
                self.invariants.expect_replay(status.me.node);
            }
            world.counts.crashes += 1;
        }
        self.hosts.crash(host);
    }

    /// Crashes a process if no other one is missing. Without a quorum nothing is guaranteed.
    fn crash(&mut self, host: usize, back_ms: u64) {
        {
            let world = self.world.lock();
            if !world.nodes.contains_key(&host) || world.nodes.len() < 3 {
                return;
            }
            let is_whole = find_membership_divergence(world.members(), world.nodes.len()).is_none();
            if !is_whole && !self.plan.crashes_during_partitions {
                let founds = self.plan.crashes_founders
                    && world.nodes.len() == self.plan.founders
                    && world
                        .nodes
                        .values()
                        .all(|(_, node)| node.status().is_none());
                if !founds {
                    return;
                }
            }
        }
        self.end_process(host);
        self.hosts.start_after(host, back_ms);
    }
}
