//! Runs a scenario on a simulated cluster. After a phase with faults the nodes must converge, and
//! no transaction may stay unresolved.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt, mem,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::try_join;
use tokio::sync::{mpsc, watch};
use trandb_cluster::{
    cluster_map::ClusterMap,
    ids::{Epoch, NodeId},
    node::Node,
};
use trandb_database::memory::MemoryBudget;
use trandb_engine::{LogTime, MemoryUse, Shard, ShardId};
use trandb_simulation::{
    AdminAction, Driver, Fault, HonestStatus, Hosts, Invariants, ProcessFault, SharedState,
    child_lacks_voters, find_divergence, find_membership_divergence, ledger::Ledger, replica_hosts,
    unfinished_split, with_seed,
};

use super::{
    failpoints::reach_split_stages,
    operator_state::Operator,
    process::{self, ProcessBackend, RunContext, endpoint},
    round_trips,
    state::{PausedCoordinator, Resume, SharedCluster},
};
use crate::{
    programs::{self, Challenge, Clock, LedgerClients, Stage},
    runner::{
        FinalState, Run, RunEnd, budgets,
        instrumentation::Instrumentation,
        run::{audit, run_clients},
        simulated::catch_panics,
        wall_clock,
    },
    scenario::{ClusterPlan, Failpoint, FaultAction, Scenario},
    trace::Trace,
};

/// Time limit for bootstrap, and for convergence after the faults have ended.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_mins(1);

/// Time limit for the clients. All of their calls have timeouts.
const CLIENTS_TIMEOUT: Duration = Duration::from_mins(20);

/// The longest time for which the faults of shard requests outlast those of hosts and links. Some clients repeat a
/// transaction until it commits. Under these faults, a transaction over a dozen shards may never do so.
const SHARD_FAULTS_OVERTIME_MAX: Duration = Duration::from_mins(2);

/// Ticks between two checks for convergence, which take longer than a tick.
const POLL_TICKS: usize = 10;

/// The time between two ticks whose changed replicas are copied through a snapshot.
const ROUND_TRIP_INTERVAL_MS: u128 = 64;

/// Phases that the clients wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Bootstrap,
    Faults,
    FaultsEnded,
}

/// Progress of the clients.
#[derive(Debug, Default)]
struct Clients {
    are_done: bool,
    final_state: Option<FinalState>,
}

/// Delay between a vote and the healing of the links, in which the logs are compacted.
const HEAL_DELAY_MS: u64 = 50;

/// Runs a scenario on a simulated cluster with the faults of its plan. The same scenario gives the
/// same run.
pub fn run_on_simulated_cluster(scenario: &Scenario) -> Run {
    let plan = scenario
        .cluster_plan
        .clone()
        .unwrap_or_else(|| ClusterPlan::fault_free(3));
    let clock = Arc::new(AtomicU64::new(0));
    let instrumentation = Instrumentation::with_trace(Trace::with_clock(Arc::clone(&clock)));
    let context = Arc::new(RunContext {
        scenario: scenario.clone(),
        plan,
        instrumentation: instrumentation.clone(),
        faults_ended: Arc::default(),
        is_weak: Arc::default(),
    });
    for line in context.plan.to_string().lines() {
        instrumentation.trace.log("plan", format_args!("{line}"));
    }
    let cluster = SharedCluster::default();
    let mut simulation = Simulation::new(&context, &cluster, clock);
    let run = || wall_clock::simulate(None, || catch_panics(|| simulation.run()));
    let result = scenario.limits.apply_to(&instrumentation.tally, run);
    if result.is_err() {
        // Dropping the broken runtime would abort the test process.
        mem::forget(simulation);
    }
    // Remaining processes must be dropped outside of their runtimes.
    cluster.lock().processes.clear();
    cluster.lock().apart.clear();
    let end = match result {
        Ok(Ok(state)) => RunEnd::Completed(state),
        Ok(Err(violation)) => RunEnd::InvariantViolated(violation),
        Err(panic) => RunEnd::Panicked(panic),
    };
    Run::new(scenario, &instrumentation, end)
}

pub(super) struct Simulation<'a> {
    pub(super) hosts: Hosts<'a>,
    pub(super) context: Arc<RunContext>,
    pub(super) cluster: SharedCluster,
    pub(super) operator: Operator,
    pub(super) challenges: mpsc::UnboundedSender<Challenge>,
    clock: Arc<AtomicU64>,
    pub(super) invariants: Invariants,
    phase: watch::Sender<Phase>,
    clients: SharedState<Clients>,
    /// Start of the clients.
    started_at: Duration,
    faults: VecDeque<(u64, Fault)>,
    failpoints: Vec<Failpoint>,
    /// Time at which the remaining nodes join. `None` until the clients start.
    join_at: Option<Duration>,
    /// Hosts that are stopping, and the delay of their restart in milliseconds.
    stopping: Vec<(usize, u64)>,
    /// Hosts whose nodes are being removed, and the delay of their restart.
    removing: BTreeMap<usize, u64>,
    /// Paused coordinators, and the time at which they resume.
    resume_at: Vec<(Duration, Resume)>,
}

impl Driver for Simulation<'_> {
    fn now(&self) -> Duration {
        self.hosts.now()
    }

    fn advance(&mut self) -> Result<(), String> {
        (0..POLL_TICKS).try_for_each(|_| {
            if self.operator.is_at_work {
                self.arm_failpoints();
                self.inject_due_faults();
            }
            self.tick()
        })
    }
}

impl Simulation<'_> {
    fn new(context: &Arc<RunContext>, cluster: &SharedCluster, clock: Arc<AtomicU64>) -> Self {
        let plan = &context.plan;
        let process = {
            let (context, cluster) = (Arc::clone(context), cluster.clone());
            move |host| process::run(host, Arc::clone(&context), cluster.clone())
        };
        let mut hosts = Hosts::new(context.scenario.seed.0, plan.hosts, process);
        for host in plan.initial_hosts + 1..=plan.hosts {
            // Not started before it joins.
            hosts.crash(host);
        }
        let (phase, phases) = watch::channel(Phase::Bootstrap);
        let clients = SharedState::default();
        let operator = Operator::new(plan, &mut cluster.lock());
        let (challenges, challenged) = mpsc::unbounded_channel();
        let calling = run_clients_and_audit(
            Arc::clone(context),
            cluster.clone(),
            phases,
            (
                operator.stage.subscribe(),
                operator.ledger.clone(),
                challenged,
            ),
            clients.clone(),
        );
        hosts
            .simulator()
            .client("clients", with_seed(context.scenario.seed.0, calling));
        Self {
            hosts,
            faults: plan.faults.iter().copied().collect(),
            failpoints: plan.failpoints.clone(),
            context: Arc::clone(context),
            cluster: cluster.clone(),
            operator,
            challenges,
            clock,
            invariants: Invariants::default(),
            phase,
            clients,
            started_at: Duration::ZERO,
            join_at: None,
            stopping: Vec::new(),
            removing: BTreeMap::new(),
            resume_at: Vec::new(),
        }
    }

    fn run(&mut self) -> Result<FinalState, String> {
        let context = Arc::clone(&self.context);
        let deployment = context.plan.deployment.as_ref();
        // A node that has not joined holds no shard, and would not be awaited.
        if !deployment.is_some_and(|deployment| deployment.begins_alone) {
            self.wait_for_convergence("the cluster did not bootstrap")?;
        }
        self.started_at = self.now();
        if let Some(deployment) = deployment {
            self.enter_phase(Phase::Faults);
            self.operate(deployment)?;
        } else {
            self.inject_faults()?;
        }
        self.finish()
    }

    fn inject_faults(&mut self) -> Result<(), String> {
        let join_at = self.started_at + Duration::from_millis(self.context.plan.join_ms);
        self.join_at = Some(join_at);
        for host in self.context.plan.initial_hosts + 1..=self.context.plan.hosts {
            self.hosts.start_after(host, self.context.plan.join_ms);
        }
        self.enter_phase(Phase::Faults);
        let faults_last = Duration::from_millis(self.context.plan.faults_end_ms);
        while self.now() < self.started_at + faults_last {
            self.arm_failpoints();
            self.inject_due_faults();
            self.tick()?;
        }
        self.end_faults();
        Ok(())
    }

    pub(super) fn end_faults(&mut self) {
        self.log(format_args!("peace"));
        self.hosts.heal_all();
        self.context.is_weak.store(false, Ordering::Relaxed);
        self.cluster.lock().armed_failpoints.clear();
    }

    /// Lets the clients end and the nodes converge, and reads the final state.
    fn finish(&mut self) -> Result<FinalState, String> {
        self.wait_for_clients()?;
        self.wait_for_resharding()?;
        self.wait_for_convergence("the nodes did not converge after the faults had ended")?;
        self.context.faults_ended.store(true, Ordering::Relaxed);
        self.enter_phase(Phase::FaultsEnded);
        self.run_until(
            self.now() + CLIENTS_TIMEOUT,
            "the final state could not be read",
            |run| run.clients.lock().final_state.is_none().then(String::new),
        )?;
        self.wait_for_convergence("the nodes diverged after the faults had ended")?;
        if self.context.plan.deployment.is_some() {
            self.check_marks()?;
        }
        if let Some(map) = self.newest_map() {
            round_trips::check_map(&map)?;
            if self.context.plan.deployment.is_none() && map.cluster_epoch() > Epoch::FIRST {
                return Err("a shard was recovered, although it had a majority".to_owned());
            }
        }
        Ok(self.clients.lock().final_state.take().unwrap_or_default())
    }

    /// Number of nodes that should be members now.
    fn expected_members(&self) -> usize {
        let have_come = self.join_at.is_some_and(|at| at <= self.now());
        let plan = &self.context.plan;
        if plan.deployment.is_some() && *self.phase.borrow() > Phase::Bootstrap {
            self.cluster.lock().processes.len()
        } else if have_come {
            plan.hosts
        } else {
            plan.initial_hosts
        }
    }

    fn enter_phase(&self, phase: Phase) {
        self.log(format_args!("{phase:?}"));
        self.phase.send_replace(phase);
    }

    pub(super) fn log(&self, what: fmt::Arguments<'_>) {
        self.context.instrumentation.trace.log("run", what);
    }

    fn wait_for_clients(&mut self) -> Result<(), String> {
        let shard_faults_end = self.now() + SHARD_FAULTS_OVERTIME_MAX;
        self.run_until(
            self.now() + CLIENTS_TIMEOUT,
            "the clients did not finish",
            |run| {
                if run.now() >= shard_faults_end {
                    run.context.faults_ended.store(true, Ordering::Relaxed);
                }
                (!run.clients.lock().are_done).then(String::new)
            },
        )
    }

    fn wait_for_resharding(&mut self) -> Result<(), String> {
        self.cluster.lock().has_no_clients = true;
        self.run_until(
            self.now() + CONVERGENCE_TIMEOUT,
            "the resharding did not end",
            |run| {
                if run.has_lost_child() {
                    return None;
                }
                let cluster = run.cluster.lock();
                cluster.nodes().find_map(|(host, node)| {
                    let map = node.map()?;
                    let stage = map
                        .placed_shards()
                        .find_map(|shard| node.replica(shard, |_, it| unfinished_split(it))?);
                    let child = map.next_child();
                    (stage.is_some() || child.is_some())
                        .then(|| format!("host {host}: {stage:?}, next child {child:?}"))
                })
            },
        )
    }

    /// Whether the next child was founded while members were absent, and has then lost its majority for good. A stop that
    /// began earlier can cause that. Only a recovery ends such a resharding, and only deployments have an operator.
    fn has_lost_child(&self) -> bool {
        let cluster = self.cluster.lock();
        let is_running = |id: &&NodeId| {
            let mut statuses = cluster.nodes().filter_map(|(_, node)| node.status());
            statuses.any(|status| status.me.node == **id)
        };
        let lacks_founders = |map: ClusterMap| {
            map.next_child().is_some_and(|(_, founders)| {
                2 * founders.keys().filter(is_running).count() <= founders.len()
            })
        };
        self.context.plan.deployment.is_none()
            && (cluster.nodes())
                .any(|(_, node)| child_lacks_voters(node) && node.map().is_some_and(lacks_founders))
    }

    /// Waits until all nodes are ready and equal, and every transaction is resolved.
    fn wait_for_convergence(&mut self, message: &str) -> Result<(), String> {
        if self.has_lost_child() {
            return Ok(());
        }
        self.run_until(self.now() + CONVERGENCE_TIMEOUT, message, |run| {
            let members = run.expected_members();
            let cluster = run.cluster.lock();
            let left = cluster.nodes().find_map(|(host, node)| {
                let mut shards = node.map()?.layout().shards();
                shards.find_map(|shard| {
                    let left = node.replica(shard, |_, state| find_unresolved(state))??;
                    Some(format!("host {host}, shard {}: {left}", shard.0))
                })
            });
            left.or_else(|| find_divergence(cluster.nodes(), members))
                .or_else(|| {
                    cluster
                        .nodes()
                        .find_map(|(host, node)| find_miscount(host, node))
                })
        })
    }

    fn tick(&mut self) -> Result<(), String> {
        self.schedule_restarts();
        self.hosts.step()?;
        let now = u64::try_from(self.now().as_millis()).unwrap_or(u64::MAX);
        self.clock.store(now, Ordering::Relaxed);
        reach_split_stages(&mut self.cluster.lock());
        self.run_fault_actions();
        let now = self.now();
        for (_, resume) in self.resume_at.extract_if(.., |(until, _)| *until <= now) {
            // The coordinator may have crashed.
            let _ = resume.send(None);
        }
        let report = {
            let mut cluster = self.cluster.lock();
            if let Some(violation) = cluster.violation.take() {
                return Err(violation);
            }
            for (host, node) in cluster.nodes() {
                let shards = 4 * self.context.scenario.setup.shards;
                budgets::check(&node.memory_report(), shards, &self.context.scenario)
                    .map_err(|anomaly| format!("host {host}: {anomaly}"))?;
            }
            let processes = cluster.processes.iter();
            let nodes =
                processes.filter_map(|(host, it)| Some((*host, it.incarnation, it.node.as_ref()?)));
            let is_due = now.as_millis().is_multiple_of(ROUND_TRIP_INTERVAL_MS);
            self.invariants
                .check_tick(nodes, &cluster.admin, |_, shard| {
                    if is_due {
                        round_trips::check_shard(shard)
                    } else {
                        Ok(())
                    }
                })?
        };
        for member in &report.new_members {
            self.log(format_args!("{member}"));
        }
        for (leader, group) in report.elections {
            self.meet_election(leader, group);
        }
        for _ in 0..report.snapshots {
            self.count("snapshot sent");
        }
        Ok(())
    }

    /// Schedules the restarts of stopped, removed and yielding nodes whose processes have ended.
    fn schedule_restarts(&mut self) {
        let ended = |host: usize| !self.cluster.lock().processes.contains_key(&host);
        let stopped = self.stopping.extract_if(.., |(host, _)| ended(*host));
        let mut stopped: Vec<_> = stopped.collect();
        let removed = mem::take(&mut self.cluster.lock().removed);
        for host in &removed {
            if let Some(machine) = self.cluster.lock().machines.get_mut(host) {
                machine.has_exited = true;
            }
        }
        stopped.extend(
            removed
                .into_iter()
                .filter_map(|host| self.removing.remove_entry(&host)),
        );
        for host in mem::take(&mut self.cluster.lock().rejoining) {
            self.count("old node rejoined");
            stopped.push((host, 0));
        }
        for host in mem::take(&mut self.cluster.lock().failed) {
            self.count("disk failed");
            stopped.push((host, 0));
        }
        for (host, back_ms) in stopped {
            self.hosts.start_after(host, back_ms);
        }
    }

    fn elapsed_ms(&self) -> u64 {
        let passed = self.now().saturating_sub(self.started_at);
        u64::try_from(passed.as_millis()).unwrap_or(u64::MAX)
    }

    fn arm_failpoints(&mut self) {
        let now = self.elapsed_ms();
        let due = self.failpoints.extract_if(.., |one| one.armed_ms <= now);
        self.cluster.lock().armed_failpoints.extend(due);
    }

    fn inject_due_faults(&mut self) {
        let now = self.elapsed_ms();
        let is_weak = now < self.context.plan.faults_end_ms && !self.operator.needs_calm;
        self.context.is_weak.store(is_weak, Ordering::Relaxed);
        while let Some((_, fault)) = self.faults.pop_front_if(|(at, _)| *at <= now) {
            if !self.operator.needs_calm || fault == Fault::Heal && !self.operator.is_dividing {
                self.inject_fault(fault);
            }
        }
    }

    fn inject_fault(&mut self, fault: Fault) {
        self.log(format_args!("{fault:?}"));
        let replicas = replica_hosts(self.cluster.lock().nodes(), ShardId(0));
        let words = format!("{fault:?}");
        let name = words.split(' ').next().unwrap_or_default();
        self.context.instrumentation.tally.count(name);
        match self.hosts.inject(fault, &replicas) {
            Some(ProcessFault::Crash { host, back_ms }) => self.crash(host, back_ms),
            Some(ProcessFault::Stop { host, back_ms }) => self.stop(host, back_ms),
            Some(ProcessFault::TransferLeader) => self.transfer_leaders(),
            Some(ProcessFault::CompactLogs) => self.compact_logs(),
            Some(ProcessFault::Remove { host, back_ms }) => self.remove(host, back_ms),
            Some(ProcessFault::Reshard { host, doublings }) => {
                self.cluster
                    .lock()
                    .admin
                    .send(host, AdminAction::Reshard(doublings));
            }
            Some(ProcessFault::SetReplicas { host, replicas }) => {
                let action = AdminAction::SetReplicas(replicas);
                self.cluster.lock().admin.send(host, action);
            }
            None => {}
        }
    }

    /// Transfers the leadership of each shard that has a leader.
    fn transfer_leaders(&self) {
        let cluster = self.cluster.lock();
        let maps = cluster.nodes().filter_map(|(_, node)| node.map());
        for shard in maps.take(1).flat_map(|map| map.placed_shards()) {
            cluster
                .admin
                .transfer_leader(shard, &replica_hosts(cluster.nodes(), shard));
        }
    }

    fn compact_logs(&self) {
        self.cluster
            .lock()
            .admin
            .compact_logs(self.context.plan.hosts);
    }

    /// Whether a process may end. Only one may be missing, since the cluster needs a majority.
    fn can_spare_process(&self) -> bool {
        let members = self.expected_members();
        let cluster = self.cluster.lock();
        self.stopping.is_empty()
            && find_membership_divergence(cluster.nodes(), members).is_none()
            && !cluster.nodes().any(|(_, node)| child_lacks_voters(node))
    }

    fn crash(&mut self, host: usize, back_ms: u64) {
        if self.context.plan.deployment.is_some() {
            return self.crash_machine(host, back_ms);
        }
        if !self.can_spare_process() {
            return;
        }
        self.log(format_args!("crash of host {host}"));
        self.context.instrumentation.tally.count("node crashed");
        self.cluster.lock().remove_process(host);
        self.hosts.crash(host);
        self.hosts.start_after(host, back_ms);
    }

    fn stop(&mut self, host: usize, back_ms: u64) {
        if !self.can_spare_process() {
            return;
        }
        self.log(format_args!("stop of host {host}"));
        self.context.instrumentation.tally.count("node stopped");
        if let Some(process) = self.cluster.lock().processes.get(&host) {
            process.stop.notify_one();
            self.stopping.push((host, back_ms));
        }
    }

    /// Removes a node from the cluster through another one.
    fn remove(&mut self, host: usize, back_ms: u64) {
        if !self.can_spare_process() {
            return;
        }
        self.log(format_args!("removal of host {host}"));
        self.context.instrumentation.tally.count("node removed");
        self.removing.insert(host, back_ms);
        let via = 1 + host % self.context.plan.initial_hosts;
        self.cluster
            .lock()
            .admin
            .send(via, AdminAction::Remove { host });
    }

    /// Carries out the actions of triggered failpoints.
    fn run_fault_actions(&mut self) {
        let paused = mem::take(&mut self.cluster.lock().paused_coordinators);
        for one in paused {
            self.run_fault_action(one);
        }
    }

    fn run_fault_action(&mut self, paused: PausedCoordinator) {
        let PausedCoordinator {
            failpoint,
            host,
            shard,
            resume,
        } = paused;
        let Failpoint {
            stage,
            action,
            delay_ms,
            ..
        } = failpoint;
        self.log(format_args!(
            "{stage:?} at shard {}, coordinator at host {host}: {action:?}",
            shard.0
        ));
        self.context
            .instrumentation
            .tally
            .count(&format!("{stage:?} {action:?}"));
        let replicas = replica_hosts(self.cluster.lock().nodes(), shard);
        let leader = replicas.first().copied().unwrap_or(host);
        let delay = Duration::from_millis(delay_ms);
        let mut repeat_after = None;
        match action {
            _ if self.operator.needs_calm => {}
            FaultAction::CrashCoordinator => self.crash(host, delay_ms),
            FaultAction::IsolateCoordinator => self.apply_to_links(Fault::Isolate { host }),
            FaultAction::HoldCoordinatorMessages => {
                self.apply_to_links(Fault::HoldHostMessages { host });
            }
            FaultAction::CrashLeader => self.crash(leader, delay_ms),
            FaultAction::IsolateLeader => self.apply_to_links(Fault::Isolate { host: leader }),
            FaultAction::CrashCoordinatorIsolateLeader => {
                if leader != host {
                    self.apply_to_links(Fault::Isolate { host: leader });
                }
                self.crash(host, delay_ms);
            }
            FaultAction::RepeatCommand => repeat_after = Some(delay),
            FaultAction::PauseCoordinatorTask | FaultAction::SendSnapshot => {
                if action == FaultAction::SendSnapshot {
                    self.compact_logs();
                    let healed = self.elapsed_ms() + HEAL_DELAY_MS;
                    self.faults.push_front((healed, Fault::Heal));
                }
                self.resume_at.push((self.now() + delay, resume));
                return;
            }
        }
        // The coordinator may have crashed.
        let _ = resume.send(repeat_after);
    }

    fn apply_to_links(&mut self, fault: Fault) {
        self.hosts.inject(fault, &[]);
    }
}

/// Describes the account of a node's memory, if it is not the sum of the node's replicas.
fn find_miscount(host: usize, node: &Node) -> Option<String> {
    let sum = MemoryBudget::new(node.memory_report().limit);
    for shard in node.map()?.placed_shards() {
        let used = node.replica(shard, |_, state| state.memory_use());
        sum.record(MemoryUse::default(), used.unwrap_or_default());
    }
    let (counted, sum) = (node.memory_report(), sum.report());
    (counted.used != sum.used || counted.catch_up > 0)
        .then(|| format!("host {host} counts {counted:?}, and holds {sum:?}"))
}

/// Describes a transaction that is unresolved at a shard, or a session that has not ended.
fn find_unresolved(shard: &Shard) -> Option<String> {
    let in_doubt = shard.in_doubt(LogTime(u64::MAX), 1);
    let unfinalized = shard.unfinalized(LogTime(u64::MAX), 1);
    if let Some(doubt) = in_doubt.first() {
        return Some(format!("undecided: {doubt:?}"));
    }
    if let Some(one) = unfinalized.first() {
        return Some(format!("unfinalized: {one:?}"));
    }
    if shard.session_count() > 0 {
        return Some("a session remains".to_owned());
    }
    (!shard.is_unlocked()).then(|| "locks without a transaction".to_owned())
}

/// Runs all clients, and reads the final state after the faults have ended.
async fn run_clients_and_audit(
    context: Arc<RunContext>,
    cluster: SharedCluster,
    mut phases: watch::Receiver<Phase>,
    (stage, ledger, challenges): (
        watch::Receiver<Stage>,
        Ledger,
        mpsc::UnboundedReceiver<Challenge>,
    ),
    clients: SharedState<Clients>,
) -> turmoil::Result {
    let RunContext {
        scenario,
        plan,
        instrumentation,
        ..
    } = &*context;
    let endpoints: Vec<String> = (1..=plan.hosts).map(endpoint).collect();
    phases.wait_for(|phase| *phase >= Phase::Faults).await?;
    let backend = ProcessBackend(cluster.clone());
    // The rules for the histories of scripted clients allow no other keys.
    if scenario.program.is_some() && scenario.schedule.clients.is_empty() {
        let (backend, tally) = (Arc::new(backend), &instrumentation.tally);
        let ledger = LedgerClients {
            ledger,
            backend: &*backend,
            endpoints: &endpoints,
            stage: &stage,
            is_well: &|host| cluster.lock().node(host).is_some_and(HonestStatus::is_well),
        };
        let calling = async {
            let backend = Arc::clone(&backend);
            if plan.deployment.is_none() {
                return programs::run(backend, &endpoints, scenario, Clock::Simulated, tally).await;
            }
            let counting = ledger.run(scenario.seed.rng("ledger"));
            let calling =
                programs::run_in_deployment(backend, &endpoints, scenario, stage.clone(), tally);
            try_join(counting, calling).await.map(drop)
        };
        let verdict = tokio::select! {
            biased;
            verdict = Box::pin(calling) => verdict,
            verdict = ledger.challenge(challenges, tally) => verdict,
        };
        if let Err(anomaly) = verdict {
            cluster.lock().violation.get_or_insert(anomaly);
        }
        *clients.lock() = Clients {
            are_done: true,
            final_state: Some(FinalState::default()),
        };
        return Ok(());
    }
    run_clients(instrumentation, scenario, &endpoints, backend, |_| ()).await;
    clients.lock().are_done = true;
    phases
        .wait_for(|phase| *phase >= Phase::FaultsEnded)
        .await?;
    let state = audit(
        instrumentation,
        scenario,
        &endpoints,
        ProcessBackend(cluster),
    )
    .await;
    clients.lock().final_state = Some(state);
    Ok(())
}
