//! Runs a plan: first with faults, while the invariants are checked after every tick, then without,
//! until all replicas agree.

use std::{
    collections::VecDeque,
    panic::{self, AssertUnwindSafe},
    sync::Arc,
    time::Duration,
};

use trandb_cluster::group::{Group as _, Role};
use trandb_simulation::{Driver, Fault, Hosts, ProcessFault};

use super::{
    invariants::{convergence::find_divergence, group::Invariants},
    node,
    plan::Plan,
    world::{Counts, Shared},
};

/// The time limit for agreement after the last fault.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// A hash, equal for equal runs.
    pub(crate) trace: u64,
    pub(crate) counts: Counts,
    /// The first violation.
    pub(crate) violation: Option<String>,
}

struct Run<'a> {
    hosts: Hosts<'a>,
    plan: Arc<Plan>,
    world: Shared,
    faults: VecDeque<(u64, Fault)>,
    invariants: Invariants,
}

/// Runs `plan` to its end, or to the first violation.
pub(crate) fn run(plan: &Plan) -> Outcome {
    let world = Shared::default();
    let played = panic::catch_unwind(AssertUnwindSafe(|| Run::new(plan, &world).play()));
    let violation = match played {
        Ok(played) => played.err(),
        Err(_) => Some("a panic, see above".to_owned()),
    };
    let world = world.lock();
    Outcome {
        trace: world.trace.hash(),
        counts: world.counts.clone(),
        violation: violation.map(|violation| world.trace.explain(&violation)),
    }
}

impl Driver for Run<'_> {
    fn now(&self) -> Duration {
        self.hosts.now()
    }

    fn advance(&mut self) -> Result<(), String> {
        self.tick()
    }
}

impl Run<'_> {
    fn new(plan: &Plan, world: &Shared) -> Self {
        let plan = Arc::new(plan.clone());
        let process = {
            let (plan, world) = (Arc::clone(&plan), world.clone());
            move |host| node::run(host, Arc::clone(&plan), world.clone())
        };
        Self {
            hosts: Hosts::new(plan.seed, plan.hosts, process),
            faults: plan.faults.iter().copied().collect(),
            plan,
            world: world.clone(),
            invariants: Invariants::default(),
        }
    }

    fn play(&mut self) -> Result<(), String> {
        while self.now() < self.plan.faults_end() {
            self.inject();
            self.tick()?;
        }
        self.end_faults();
        let end = self.now() + CONVERGENCE_TIMEOUT;
        self.advance()?;
        self.run_until(end, "no agreement after the last fault", |run| {
            find_divergence(&run.world.lock(), run.plan.hosts)
        })?;
        Invariants::check_converged(&self.world.lock())
    }

    fn tick(&mut self) -> Result<(), String> {
        self.hosts.step()?;
        let joint = self.invariants.check_tick(&mut self.world.lock())?;
        if let Some(fault) = self.plan.joint_fault
            && joint
            && self.now() < self.plan.faults_end()
        {
            let took_effect = self.inject_one(fault);
            self.world.lock().counts.joint_faults += usize::from(took_effect);
        }
        Ok(())
    }

    fn inject(&mut self) {
        let now = self.now();
        let is_due = |(at, _): &mut (u64, Fault)| Duration::from_millis(*at) <= now;
        while let Some((_, fault)) = self.faults.pop_front_if(is_due) {
            self.inject_one(fault);
        }
    }

    /// Returns whether the fault took effect.
    fn inject_one(&mut self, fault: Fault) -> bool {
        let now = self.now();
        self.world
            .lock()
            .trace
            .add(format_args!("{now:?} {fault:?}"));
        let led = self.world.lock().hosts_leader_first(self.plan.hosts);
        match self.hosts.inject(fault, &led) {
            Some(ProcessFault::Crash { host, back_ms }) => self.crash(host, back_ms),
            Some(ProcessFault::TransferLeader) => {
                self.transfer();
                !led.is_empty()
            }
            Some(other) => panic!("unsupported fault: {other:?}"),
            // Without a leader, its faults do nothing.
            None => !led.is_empty(),
        }
    }

    /// Crashes a process if a majority of the voters survives, and returns whether it did. Without
    /// a quorum nothing is guaranteed.
    fn crash(&mut self, host: usize, back_ms: u64) -> bool {
        let ended = {
            let mut world = self.world.lock();
            let most = (self.plan.hosts - 1) / 2;
            if world.missing_members() >= most || !world.has_quorum_without(host) {
                return false;
            }
            world.end_process(host)
        };
        if ended.is_some() {
            self.hosts.crash(host);
            self.hosts.start_after(host, back_ms);
        }
        ended.is_some()
    }

    fn transfer(&self) {
        let world = self.world.lock();
        let leader = world.alive().find_map(|(_, group)| {
            let status = group.status();
            (status.role == Role::Leader).then_some((status, group.clone()))
        });
        drop(world);
        if let Some((status, group)) = leader {
            let mut voters = status.membership.voters.iter().flatten();
            let to = voters.find(|node| **node != status.node).copied();
            if let Some(to) = to {
                self.request_transfer(&group, to);
            }
        }
    }

    /// Polls the request once: that is enough to queue it, and no process runs here to await it.
    #[allow(clippy::unused_self)]
    fn request_transfer(
        &self,
        group: &trandb_cluster::group::RaftGroup<trandb_engine::Shard>,
        to: trandb_cluster::ids::NodeId,
    ) {
        let mut asked = Box::pin(group.transfer_leadership(to));
        let waker = std::task::Waker::noop();
        let _ = asked
            .as_mut()
            .poll(&mut std::task::Context::from_waker(waker));
    }

    fn end_faults(&mut self) {
        self.hosts.heal_all();
        let mut world = self.world.lock();
        world.clients_paused = true;
        world.trace.add(format_args!("faults end"));
    }
}
