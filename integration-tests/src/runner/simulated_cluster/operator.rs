//! The operator of a deployment. It leaves out the operations that would lose writes unannounced.

use std::time::Duration;

use trandb_cluster::{cluster_map::ClusterMap, ids::Epoch, node::Node};
use trandb_simulation::{
    AdminAction, AtomicCommitment, Driver as _, find_membership_divergence, host_name,
};
use trandb_storage::disk::SimulatedDisk;

use super::{
    machine::Machine, operator_state::WHOLE_WITHIN, recovery::Interruption, simulation::Simulation,
};
use crate::{
    programs::Stage,
    runner::wall_clock,
    scenario::{Deployment, Operation},
};

/// The time after a loss in which the transactions that it has hit are resolved.
const RESOLVED_WITHIN: Duration = Duration::from_secs(20);

/// The time in which a request to remove a member ends.
const REMOVED_WITHIN: Duration = Duration::from_millis(2_500);

/// The time in which a single server stores a step of its clock.
const STEP_STORED_MS: u64 = 2_000;

/// The time in which a node gives up its leaderships after its disk has stalled.
const STALL_BYPASSED_MS: u64 = 8_000;

/// The time in which lazy disks sync a write.
const SYNCED_MS: u64 = 2_500;

impl Simulation<'_> {
    /// Carries out all operations, and then brings all nodes back.
    pub(super) fn operate(&mut self, deployment: &Deployment) -> Result<(), String> {
        self.operator.is_at_work = true;
        for (pause_ms, operation) in &deployment.operations {
            self.operator.needs_calm = false;
            self.write_marks(&self.running_hosts());
            self.pause(*pause_ms)?;
            self.calm_down()?;
            self.log(format_args!("{operation:?}"));
            if self.carry_out(*operation)? {
                let name = format!("{operation:?}");
                let name = name.split('(').next().unwrap_or_default();
                self.context
                    .instrumentation
                    .tally
                    .count(&format!("operation {name}"));
            }
        }
        self.operator.needs_calm = false;
        self.pause(2_000)?;
        self.calm_down()?;
        self.operator.is_at_work = false;
        self.end_faults();
        self.convert()?;
        self.make_whole()?;
        self.operator.stage.send_replace(Stage::Finished);
        Ok(())
    }

    /// Keeps new faults away, waits for the processes that have crashed, and copies the disks.
    fn calm_down(&mut self) -> Result<(), String> {
        self.operator.needs_calm = true;
        self.await_starts()?;
        self.check_held_version()?;
        let mut cluster = self.cluster.lock();
        cluster.machines.values_mut().for_each(Machine::copy_disk);
        if cluster.may_break_commitments && self.operator.lost_at + RESOLVED_WITHIN < self.now() {
            (cluster.may_break_commitments, cluster.atomic_commitment) =
                (false, AtomicCommitment::default());
        }
        Ok(())
    }

    /// Only a recovery may raise the protocol version while a founder holds it, even if that founder is down.
    fn check_held_version(&self) -> Result<(), String> {
        let plan = &self.context.plan;
        // A converted server begins at the newest version.
        let held = plan.held_protocol.filter(|_| plan.initial_hosts > 1);
        let Some((held, map)) = held.zip(self.newest_map()) else {
            return Ok(());
        };
        let holds = |host: &usize| {
            let member = map.members().get(&host_name(*host));
            member.is_some_and(|it| it.node.0 <= plan.initial_hosts as u64)
                && !self.cluster.lock().machine(*host).is_upgraded
        };
        match (1..=plan.initial_hosts).find(holds) {
            Some(host) if map.protocol() > held && map.cluster_epoch() == Epoch::FIRST => Err(
                format!("the protocol version has risen, although host {host} holds it"),
            ),
            _ => Ok(()),
        }
    }

    /// Returns whether the operation was possible.
    fn carry_out(&mut self, operation: Operation) -> Result<bool, String> {
        match operation {
            Operation::CutPower => self.cut_power(),
            Operation::StepClock(seconds) => {
                wall_clock::step(seconds);
                self.pause(STEP_STORED_MS).map(|()| true)
            }
            Operation::StallDisk(host, ms) => self.stall_disk(host, ms),
            // A new node has no reserve yet, and rightly exits if it cannot store its identity.
            Operation::FillDisk(host, _) if self.is_joining(host) => Ok(false),
            Operation::FillDisk(host, ms) => self.fill_disk(host, ms),
            _ => {
                self.convert()?;
                self.change_cluster(operation)
            }
        }
    }

    fn change_cluster(&mut self, operation: Operation) -> Result<bool, String> {
        let running = self.running_hosts();
        let of =
            |host: usize, all: bool| running.iter().copied().filter(move |it| all || *it == host);
        let keeps_majority = |host| {
            running.contains(&host)
                && 2 * (running.len() - 1) > self.members().len()
                && self.may_restart()
        };
        Ok(match operation {
            Operation::Kill(host) if keeps_majority(host) => {
                self.kill(host);
                true
            }
            Operation::Stop(host) if keeps_majority(host) => self.shut_down(host).map(|()| true)?,
            Operation::Start(host) => {
                let Some(host) = self.next_host(host, |host| !running.contains(&host)) else {
                    return Ok(false);
                };
                if self.cluster.lock().machine(host).has_exited {
                    self.cluster.lock().machine(host).empty_disk();
                }
                self.start_machines(&[host]).map(|()| true)?
            }
            Operation::Return(host, copy) => self.return_from_copy(host, copy)?,
            Operation::Rebuild(host) if running.contains(&host) && self.has_three_voters() => {
                self.kill(host);
                self.cluster.lock().machine(host).empty_disk();
                self.start_machines(&[host]).map(|()| true)?
            }
            Operation::Remove(host) => {
                self.operator.removal_at = Some(self.now());
                self.members().len() > 2 && self.request(AdminAction::Remove { host })
            }
            Operation::Recover(one, other) => self.recover(one, other, None)?,
            Operation::InterruptRecovery([one, other], after_ms, returns) => {
                self.recover(one, other, Some(Interruption { after_ms, returns }))?
            }
            Operation::Divide(hosts, recovers_both) => self.divide(hosts, recovers_both)?,
            Operation::StartOldFirst(host, count, recovers) => {
                self.start_old_first(host, count, recovers)?
            }
            Operation::Rehearse(host, rehearsal) => {
                self.rehearse(host, rehearsal).map(|()| true)?
            }
            Operation::Reshard(doublings) => self.request(AdminAction::Reshard(doublings)),
            Operation::SetReplicas(replicas) => self.request(AdminAction::SetReplicas(replicas)),
            Operation::SetLeaderZone(host) => self.request(AdminAction::SetLeaderZone(Some(host))),
            Operation::LeapClock(host, hours) => {
                let leap = AdminAction::AdvanceClock(Duration::from_hours(hours));
                self.cluster.lock().admin.send(host, leap);
                running.contains(&host)
            }
            Operation::Upgrade(host, all) => {
                for host in of(host, all) {
                    if !self.may_restart() {
                        return Ok(false);
                    }
                    self.shut_down(host)?;
                    self.cluster.lock().machine(host).is_upgraded = true;
                    self.hosts.start(host);
                    self.pause(1_000)?;
                }
                true
            }
            Operation::Move(host, all) if self.may_restart() => {
                for host in of(host, all && !self.is_lazy()) {
                    self.kill(host);
                    self.cluster.lock().machine(host).moves += 1;
                    self.hosts.start_after(host, 100 * host as u64);
                }
                true
            }
            _ => false,
        })
    }

    /// The first host from `first` on that is fit for an operation.
    pub(super) fn next_host(&self, first: usize, is_fit: impl Fn(usize) -> bool) -> Option<usize> {
        (first..=self.context.plan.hosts)
            .chain(1..first)
            .find(|host| is_fit(*host))
    }

    /// Sends a request to a running member. It may fail.
    fn request(&self, action: AdminAction) -> bool {
        let cluster = self.cluster.lock();
        let member = cluster
            .nodes()
            .find(|(_, node)| node.map().is_some() && !node.is_evicted());
        member
            .map(|(host, _)| cluster.admin.send(host, action))
            .is_some()
    }

    /// Makes the single server the first node of a cluster, unless that has happened.
    fn convert(&mut self) -> Result<(), String> {
        if std::mem::take(&mut self.cluster.lock().machine(1).is_single_server) {
            self.context
                .instrumentation
                .tally
                .count("operation Convert");
            self.kill(1);
            self.hosts.start(1);
            self.await_whole("the converted server is not ready")?;
            self.start_machines(&[2, 3])?;
        }
        Ok(())
    }

    /// With lazy syncs a power cut may lose the writes of its last seconds.
    fn cut_power(&mut self) -> Result<bool, String> {
        let mut synced = None;
        if self.is_lazy() {
            // The shards recover by themselves, but only when all nodes answer.
            self.make_whole()?;
            synced = Some(self.operator.ledger.acknowledged());
            self.pause(SYNCED_MS)?;
            self.begin_loss();
        }
        for host in self.running_hosts() {
            self.kill(host);
            let turn = (host as u64 + self.now().as_secs()) % 5;
            self.hosts.start_after(host, 50 + 170 * turn);
        }
        if let Some(synced) = synced {
            self.advance()?;
            self.operator.ledger.forgive(|key| synced[key]);
            self.await_starts()?;
            self.await_whole("the cluster has not recovered from a power cut")?;
            self.end_loss();
        }
        Ok(true)
    }

    fn running_disk(&self, host: usize) -> Option<SimulatedDisk> {
        let used = self.cluster.lock().machine(host).disk.clone();
        let used = used.filter(|_| self.running_hosts().contains(&host));
        used.map(|used| used.disk)
    }

    /// If the other nodes have a majority in each group, they must take over the writes.
    fn stall_disk(&mut self, first: usize, ms: u64) -> Result<bool, String> {
        let leader = self.next_host(first, |it| self.leads_a_shard(it));
        let host = leader.unwrap_or(first);
        let Some(disk) = self.running_disk(host) else {
            return Ok(false);
        };
        let must_serve = ms >= STALL_BYPASSED_MS && self.has_three_voters();
        if must_serve {
            self.hosts.heal_all();
        }
        disk.set_stalled(true);
        self.pause(ms)?;
        if must_serve && self.has_three_voters_by_the_map() {
            let mut others = self.running_hosts();
            others.retain(|it| *it != host);
            self.check_writable(&others)?;
        }
        disk.set_stalled(false);
        Ok(true)
    }

    fn fill_disk(&mut self, host: usize, ms: u64) -> Result<bool, String> {
        let Some(disk) = self.running_disk(host) else {
            return Ok(false);
        };
        let end = self.now() + Duration::from_millis(ms);
        while self.now() < end {
            // A deleted file gives its space back.
            disk.set_free_bytes(0);
            self.advance()?;
        }
        disk.set_free_bytes(1 << 30);
        Ok(true)
    }

    fn is_joining(&self, host: usize) -> bool {
        let cluster = self.cluster.lock();
        let node = cluster.processes.get(&host).and_then(|it| it.node.as_ref());
        node.is_some_and(|node| node.map().is_none())
    }

    pub(super) fn is_lazy(&self) -> bool {
        self.context
            .scenario
            .deployment()
            .is_some_and(|it| it.has_lazy_syncs)
    }

    /// Whether a node may restart without a loss. With lazy syncs, the other voters must make up for its disk.
    fn may_restart(&self) -> bool {
        !self.is_lazy() || self.has_three_voters()
    }

    /// Crashes a running node by a fault.
    pub(super) fn crash_machine(&mut self, host: usize, back_ms: u64) {
        let is_running = self.cluster.lock().node(host).is_some();
        if is_running && !self.operator.needs_calm && self.may_restart() {
            self.context.instrumentation.tally.count("node crashed");
            self.kill(host);
            self.hosts.start_after(host, back_ms);
        }
    }

    /// Ends a process at once. Its disk loses its power too.
    pub(super) fn kill(&mut self, host: usize) {
        self.log(format_args!("crash of host {host}"));
        self.expect_replay(host);
        let mut cluster = self.cluster.lock();
        cluster.remove_process(host);
        cluster.machine(host).has_lost_power = true;
        drop(cluster);
        self.hosts.crash(host);
    }

    fn shut_down(&mut self, host: usize) -> Result<(), String> {
        if let Some(process) = self.cluster.lock().processes.get(&host) {
            process.stop.notify_one();
        }
        // The node may join its cluster while it stops.
        let mut status = None;
        self.run_until(self.now() + WHOLE_WITHIN, "a node does not stop", |run| {
            if status.is_none() {
                status = run.cluster.lock().node(host).and_then(Node::status);
            }
            run.running_hosts().contains(&host).then(|| host_name(host))
        })?;
        if let Some(status) = status {
            self.invariants.expect_replay(status.me.node);
        }
        Ok(())
    }

    fn expect_replay(&mut self, host: usize) {
        if let Some(status) = self.cluster.lock().node(host).and_then(Node::status) {
            self.invariants.expect_replay(status.me.node);
        }
    }

    /// Makes the cluster whole, after the last removal has taken effect or failed.
    pub(super) fn settle(&mut self) -> Result<(), String> {
        self.hosts.heal_all();
        let end = self.operator.removal_at.map(|at| at + REMOVED_WITHIN);
        while Some(self.now()) < end {
            self.advance()?;
        }
        self.make_whole()
    }

    /// Makes it a failure if a node of these hosts exits. `role` names such a node, and `None` ends the protection.
    pub(super) fn protect(&self, hosts: &[usize], role: Option<&'static str>) {
        for host in hosts {
            self.cluster.lock().machine(*host).must_stay = role;
        }
    }

    /// Ends the nodes of another side, and replaces their disks. Those that are members get rebuilt.
    pub(super) fn give_up(&mut self, hosts: &[usize]) -> Result<(), String> {
        while hosts.iter().any(|host| self.hosts.has_pending_start(*host)) {
            self.advance()?;
        }
        for host in hosts {
            self.kill(*host);
            let mut cluster = self.cluster.lock();
            let machine = cluster.machine(*host);
            machine.empty_disk();
            (machine.is_apart, machine.has_exited) = (false, true);
        }
        Ok(())
    }

    pub(super) fn count(&self, event: &str) {
        self.context.instrumentation.tally.count(event);
    }

    /// Starts all nodes that are down, and rebuilds each member whose node has exited.
    fn make_whole(&mut self) -> Result<(), String> {
        self.hosts.heal_all();
        let mut down: Vec<_> = (1..=self.context.plan.hosts).collect();
        down.retain(|host| {
            let mut cluster = self.cluster.lock();
            let machine = cluster.machine(*host);
            machine.disk.is_some() && !machine.has_exited && !cluster.processes.contains_key(host)
        });
        self.start_machines(&down)?;
        self.run_until(
            self.now() + WHOLE_WITHIN,
            "the cluster does not become whole",
            |run| {
                for host in run.members() {
                    if run.cluster.lock().machine(host).has_exited {
                        run.log(format_args!(
                            "the member of host {host} has exited, and is rebuilt"
                        ));
                        run.cluster.lock().machine(host).empty_disk();
                        run.hosts.start(host);
                    }
                }
                run.find_gap()
            },
        )
    }

    fn await_whole(&mut self, failure: &str) -> Result<(), String> {
        self.hosts.heal_all();
        self.advance()?;
        self.run_until(self.now() + WHOLE_WITHIN, failure, |run| run.find_gap())
    }

    /// Describes why the running nodes are not a whole cluster.
    fn find_gap(&self) -> Option<String> {
        let cluster = self.cluster.lock();
        let count = cluster.processes.len().max(1);
        let departs =
            |(_, node): &(usize, &Node)| node.map().is_some_and(|map| !map.departing().is_empty());
        let departing = cluster
            .nodes()
            .find(departs)
            .map(|(host, _)| format!("host {host} knows a departing node"));
        find_membership_divergence(cluster.nodes(), count).or(departing)
    }

    /// Whether the cluster is whole, and each group keeps its majority without any one node.
    fn has_three_voters(&self) -> bool {
        self.find_gap().is_none() && self.has_three_voters_by_the_map()
    }

    fn has_three_voters_by_the_map(&self) -> bool {
        let is_safe = |map: ClusterMap| {
            map.members().len() >= 3 && map.replicas().get() >= 3 && map.next_child().is_none()
        };
        self.newest_map().is_some_and(is_safe)
    }

    pub(super) fn begin_loss(&mut self) {
        self.operator.stage.send_replace(Stage::Lossy);
        self.cluster.lock().may_break_commitments = true;
    }

    pub(super) fn end_loss(&mut self) {
        let epoch = self.newest_map().map(|map| map.cluster_epoch());
        self.operator.epoch = self.operator.epoch.max(epoch.unwrap_or(Epoch::FIRST));
        self.operator.cluster = self
            .newest_map()
            .map(|map| map.cluster())
            .or(self.operator.cluster);
        self.operator.lost_at = self.now();
        self.operator.stage.send_replace(Stage::Stable);
    }

    pub(super) fn running_hosts(&self) -> Vec<usize> {
        self.cluster.lock().processes.keys().copied().collect()
    }

    pub(super) fn newest_map(&self) -> Option<ClusterMap> {
        let cluster = self.cluster.lock();
        cluster
            .nodes()
            .filter_map(|(_, node)| node.map())
            .max_by_key(ClusterMap::revision)
    }

    /// The hosts whose names are in the newest map.
    fn members(&self) -> Vec<usize> {
        let map = self.newest_map();
        let is_member = |host: &usize| {
            map.as_ref()
                .is_some_and(|map| map.members().contains_key(&host_name(*host)))
        };
        (1..=self.context.plan.hosts).filter(is_member).collect()
    }

    /// Waits until each process that is about to start runs.
    pub(super) fn await_starts(&mut self) -> Result<(), String> {
        while (1..=self.context.plan.hosts).any(|host| self.hosts.has_pending_start(host)) {
            self.advance()?;
        }
        self.advance()
    }

    pub(super) fn pause(&mut self, ms: u64) -> Result<(), String> {
        let end = self.now() + Duration::from_millis(ms);
        while self.now() < end {
            self.advance()?;
        }
        Ok(())
    }
}
