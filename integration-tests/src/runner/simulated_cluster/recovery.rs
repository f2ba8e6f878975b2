//! The recovery of a deployment, and the return of the nodes that have missed it.

use std::{collections::BTreeSet, time::Duration};

use tokio::sync::oneshot::{self, error::TryRecvError};
use trandb_cluster::{
    cluster_map::{ClusterMap, Side},
    ids::{ClusterId, Epoch},
    node::{AdminError, Node, ProblemKind, RecoveredGroup},
};
use trandb_common::Key;
use trandb_engine::{ReadReply, ShardId, route};
use trandb_simulation::{Driver as _, Invariants, host_name};

use super::{
    machine::node_name, operator_state::WHOLE_WITHIN, process::RECOVERY_TIMEOUT,
    simulation::Simulation, state::RecoveryRequest,
};

/// The time in which the last messages of the dead arrive, and the survivors load their disks.
pub(super) const AFTERMATH_MS: u64 = 2_500;

/// The pause before a command that has not finished is repeated.
const REPEAT_AFTER_MS: u64 = 500;

/// The commands after which a recovery must have succeeded. Each refusal names one obstacle.
const COMMANDS_MAX: usize = 10;

/// The flags of a recovery, which the operator takes from the refusals.
#[derive(Default)]
struct Flags {
    dead: BTreeSet<String>,
    may_start_empty: Vec<ShardId>,
}

/// The death of a survivor during a recovery.
#[derive(Clone, Copy)]
pub(super) struct Interruption {
    /// The time from the first frozen node to the death.
    pub(super) after_ms: u64,
    /// Whether the survivor starts again. A single survivor always does.
    pub(super) returns: bool,
}

type Outcome = Result<Vec<RecoveredGroup>, AdminError>;

impl Simulation<'_> {
    /// Kills all nodes but those of two hosts, and recovers the cluster at the first. An interruption hits the second.
    /// An old node is no survivor here: its recovery founds another [side](super::sides).
    pub(super) fn recover(
        &mut self,
        host: usize,
        other: usize,
        interruption: Option<Interruption>,
    ) -> Result<bool, String> {
        if !self.is_current(host) {
            return Ok(false);
        }
        let other = if self.is_current(other) { other } else { host };
        let survivors = BTreeSet::from([host, other]);
        let running = self.running_hosts();
        let victims: Vec<_> = running
            .iter()
            .copied()
            .filter(|it| !survivors.contains(it))
            .collect();
        // With lazy syncs the victims cannot simply start again, if the recovery turns out to be impossible.
        if self.is_lazy() && !survivors.iter().all(|it| self.can_survive(*it)) {
            return Ok(false);
        }
        self.begin_loss();
        // The survivors get different parts of these.
        self.write_marks(&running);
        self.advance()?;
        for victim in &victims {
            self.kill(*victim);
            // A group that keeps its majority must not lose writes on the disks of its other voters.
            self.cluster.lock().machine(*victim).has_lost_power = !self.is_lazy();
        }
        self.hosts.heal_all();
        for survivor in survivors.iter().filter(|it| !running.contains(it)) {
            self.hosts.start(*survivor);
        }
        self.pause(AFTERMATH_MS)?;
        let can_recover = survivors.iter().all(|it| self.can_survive(*it));
        if can_recover {
            self.forgive_what_the_survivors_lack();
            if let Some(interruption) = interruption.filter(|_| !self.is_lazy()) {
                self.interrupt_recovery(host, other, interruption)?;
            }
            let recovered = self.repeat_recovery(host)?;
            let loses_a_survivor = self
                .context
                .scenario
                .deployment()
                .is_some_and(|it| it.loses_a_survivor);
            if loses_a_survivor
                && self.running_hosts().len() > 1
                && !recovered.is_empty()
                && self.can_survive(host)
            {
                self.count("survivor died");
                return self.recover(host, host, None);
            }
        } else {
            for victim in victims {
                self.hosts.start(victim);
            }
        }
        self.end_loss();
        Ok(can_recover)
    }

    /// Sends a command to `host`, and kills `victim` while it runs. Does nothing more if no node freezes.
    fn interrupt_recovery(
        &mut self,
        host: usize,
        victim: usize,
        how: Interruption,
    ) -> Result<(), String> {
        let mut flags = Flags::default();
        let mut result = self.send_command(host, &flags)?;
        while !self.cluster.lock().nodes().any(|(_, node)| is_frozen(node)) {
            match result.try_recv() {
                Ok(Err(AdminError::WouldStartEmpty(shards)))
                    if flags.may_start_empty.is_empty() =>
                {
                    flags.may_start_empty = shards;
                    self.operator.ledger.forgive(|_| 0);
                    result = self.send_command(host, &flags)?;
                }
                Err(TryRecvError::Empty) => {}
                _ => return Ok(()),
            }
            self.advance()?;
        }
        self.pause(how.after_ms)?;
        if result.is_empty() {
            self.count("recovery interrupted");
        }
        let last_map = self.cluster.lock().node(victim).and_then(Node::map);
        self.kill(victim);
        if victim != host {
            self.await_command(&mut result)?.ok();
        }
        if how.returns || victim == host {
            self.hosts.start(victim);
            return self.pause(AFTERMATH_MS);
        }
        self.pause(AFTERMATH_MS)?;
        self.forgive_what_the_survivors_lack();
        let sides = self.newest_map().zip(last_map);
        if sides.is_some_and(|(ours, theirs)| ours.side_of(&theirs) == Side::Successor) {
            // Only the victim has adopted the successor. The repeat founds a sibling, which uses the same epochs.
            self.invariants = Invariants::default();
            self.give_up(&[victim])?;
        }
        Ok(())
    }

    /// Whether a host runs a member that knows all recoveries.
    pub(super) fn can_survive(&self, host: usize) -> bool {
        let is_member = self.cluster.lock().node(host).is_some_and(is_member);
        is_member && self.is_current(host)
    }

    /// Whether the disk of a host has a node that knows all recoveries, also the automatic ones.
    fn is_current(&self, host: usize) -> bool {
        let mut cluster = self.cluster.lock();
        let running = cluster
            .node(host)
            .and_then(Node::map)
            .map(|map| map.cluster_epoch());
        let machine = cluster.machine(host);
        let is_current = machine.disk.is_some()
            && !machine.has_exited
            && running.unwrap_or(machine.epoch) >= self.operator.epoch;
        drop(cluster);
        is_current && self.old_cluster(host).is_none()
    }

    /// The cluster of a host's node, if that cluster has a successor.
    pub(super) fn old_cluster(&self, host: usize) -> Option<ClusterId> {
        let mut cluster = self.cluster.lock();
        let running = cluster.any_node(host).and_then(Node::map);
        let stored = cluster.machine(host).disk.as_ref()?.cluster;
        let (own, present) = (
            running.map(|it| it.cluster()).or(stored)?,
            self.operator.cluster?,
        );
        (own != present).then_some(own)
    }

    /// A recovery may lose only the writes that no survivor has.
    pub(super) fn forgive_what_the_survivors_lack(&self) {
        let cluster = self.cluster.lock();
        self.operator.ledger.forgive(|key| {
            let key = Key::new(key).expect("legal");
            let values = cluster.nodes().filter_map(|(_, node)| value_at(node, &key));
            values.max().map_or(0, |(_, value)| value)
        });
    }

    /// Follows the advice of each refusal, until the command succeeds on the side of `host`.
    pub(super) fn repeat_recovery(&mut self, host: usize) -> Result<Vec<RecoveredGroup>, String> {
        let (mut flags, mut last) = (Flags::default(), None);
        for _ in 0..COMMANDS_MAX {
            let result = self.command_recovery(host, &flags)?;
            self.log(format_args!(
                "recovery at host {host} without {:?}: {result:?}",
                flags.dead
            ));
            let is_running = |name: &String| {
                let mut cluster = self.cluster.lock();
                cluster
                    .side_of(host)
                    .keys()
                    .any(|it| node_name(*it) == *name)
            };
            match &result {
                Ok(recovered) => {
                    if !self.cluster.lock().is_apart(host) {
                        self.operator.cluster = self.newest_map().map(|map| map.cluster());
                    }
                    return Ok(recovered.clone());
                }
                Err(AdminError::MayHoldNewerData(name)) if !is_running(name) => {
                    flags.dead.insert(name.clone());
                }
                Err(AdminError::WouldStartEmpty(shards)) => {
                    self.count("shard restarted empty");
                    flags.may_start_empty.extend(shards);
                    if !self.cluster.lock().is_apart(host) {
                        self.operator.ledger.forgive(|_| 0);
                    }
                }
                Err(_) => {
                    flags.dead.clear();
                    self.pause(REPEAT_AFTER_MS)?;
                }
            }
            last = result.err();
        }
        Err(format!("the recovery keeps failing: {last:?}"))
    }

    /// Runs one command. A refused or needless one must leave the node in its cluster, and a needed one must not.
    /// No shard may start empty without consent.
    fn command_recovery(&mut self, host: usize, flags: &Flags) -> Result<Outcome, String> {
        let describe = |run: &Self| {
            let cluster = run.cluster.lock();
            let node = cluster.any_node(host)?;
            Some((node.map()?.cluster(), is_frozen(node)))
        };
        let before = describe(self);
        let mut result = self.send_command(host, flags)?;
        let result = self.await_command(&mut result)?;
        let after = describe(self);
        let lacks_consent = |group: &RecoveredGroup| {
            group.is_empty
                && group
                    .shard
                    .is_some_and(|it| !flags.may_start_empty.contains(&it))
        };
        let is_right = match &result {
            Err(AdminError::Interrupted | AdminError::Unknown) => true,
            Ok(groups) if groups.iter().any(lacks_consent) => false,
            Ok(groups) if !groups.is_empty() => {
                after != before && after.is_some_and(|(_, is_frozen)| !is_frozen)
            }
            // A frozen node may adopt the successor of an interrupted command by itself.
            _ => after == before || before.is_some_and(|(_, is_frozen)| is_frozen),
        };
        if !is_right {
            return Err(format!(
                "the result of a recovery does not fit its effect: {result:?}, and {before:?} became {after:?}"
            ));
        }
        Ok(result)
    }

    /// Begins a command. It names all nodes of the side's newest map that do not run there.
    fn send_command(
        &self,
        host: usize,
        flags: &Flags,
    ) -> Result<oneshot::Receiver<Outcome>, String> {
        let (sender, result) = oneshot::channel();
        let mut cluster = self.cluster.lock();
        let nodes = cluster
            .side_of(host)
            .values()
            .filter_map(|it| it.node.as_ref());
        let map = nodes
            .clone()
            .filter_map(Node::map)
            .max_by_key(ClusterMap::revision);
        let map = map.ok_or("the survivor has exited")?;
        let running: BTreeSet<_> = nodes
            .filter_map(|node| Some(node.status()?.me.node))
            .collect();
        let known = map
            .node_ids()
            .into_iter()
            .chain(map.departing().keys().copied());
        let dead = known
            .filter(|node| !running.contains(node))
            .map(|node| node.to_string());
        cluster.recovery = Some(RecoveryRequest {
            host,
            dead: dead.chain(flags.dead.iter().cloned()).collect(),
            may_start_empty: flags.may_start_empty.clone(),
            result: sender,
        });
        Ok(result)
    }

    fn await_command(
        &mut self,
        result: &mut oneshot::Receiver<Outcome>,
    ) -> Result<Outcome, String> {
        let deadline = self.now() + RECOVERY_TIMEOUT + Duration::from_secs(5);
        while self.now() < deadline {
            if let Ok(result) = result.try_recv() {
                return Ok(result);
            }
            self.advance()?;
        }
        Err("a recovery outlasts its deadline".to_owned())
    }

    /// Starts a node from an earlier copy of its disk, if no group depends on its present disk.
    pub(super) fn return_from_copy(&mut self, host: usize, copy: usize) -> Result<bool, String> {
        let may_return = |host| {
            let is_old = self.old_cluster(host).is_some();
            let mut cluster = self.cluster.lock();
            let is_down = !cluster.processes.contains_key(&host);
            let machine = cluster.machine(host);
            is_down && (machine.has_exited || is_old) && !machine.copies.is_empty()
        };
        let Some(host) = self.next_host(host, may_return) else {
            return Ok(false);
        };
        self.cluster.lock().machine(host).restore_disk(copy);
        self.invariants.expect_earlier_disk();
        self.start_among_others(&[host]).map(|()| true)
    }

    /// Starts hosts that are down.
    pub(super) fn start_machines(&mut self, hosts: &[usize]) -> Result<(), String> {
        let is_outdated = |host: &usize| {
            let has_disk = self.cluster.lock().machine(*host).disk.is_some();
            has_disk && !self.is_current(*host)
        };
        let (outdated, others): (Vec<usize>, Vec<usize>) =
            hosts.iter().copied().partition(is_outdated);
        for host in others {
            self.hosts.start(host);
        }
        self.advance()?;
        if outdated.is_empty() {
            return Ok(());
        }
        self.count("dead node returned");
        self.start_among_others(&outdated)
    }

    /// Starts nodes that may have missed a recovery, once they can reach the recovered cluster.
    fn start_among_others(&mut self, hosts: &[usize]) -> Result<(), String> {
        self.hosts.heal_all();
        self.run_until(
            self.now() + WHOLE_WITHIN,
            "no node of the recovered cluster runs",
            |run| {
                let epoch = run.newest_map().map(|map| map.cluster_epoch());
                (epoch < Some(run.operator.epoch)).then(String::new)
            },
        )?;
        for host in hosts {
            self.hosts.start(*host);
        }
        self.advance()?;
        self.await_return(hosts)
    }

    /// Waits until the node of each host is a member of the recovered cluster, or has exited for good.
    pub(super) fn await_return(&mut self, hosts: &[usize]) -> Result<(), String> {
        self.run_until(
            self.now() + WHOLE_WITHIN,
            "a node has not learned of the recovery",
            |run| {
                let has_learned = |host: usize| {
                    let has_exited = run.cluster.lock().machine(host).has_exited;
                    has_exited || run.can_survive(host)
                };
                hosts
                    .iter()
                    .find(|host| !has_learned(**host))
                    .map(|host| host_name(*host))
            },
        )
    }
}

/// Whether a node has stored its cluster's map, and was not evicted.
pub(super) fn is_member(node: &Node) -> bool {
    let has_map = node
        .progress()
        .is_some_and(|groups| groups[0].last_index.is_some());
    has_map && !node.is_evicted()
}

/// Whether a node reports a problem of a kind.
pub(super) fn reports(node: &Node, is_of_kind: fn(&ProblemKind) -> bool) -> bool {
    let problems = node.status().map(|status| status.problems);
    problems.iter().flatten().any(|it| is_of_kind(&it.kind))
}

fn is_frozen(node: &Node) -> bool {
    reports(node, |kind| *kind == ProblemKind::RecoveryUnfinished)
}

/// The epoch of the node's replica of a counter, and its value there. A recovery prefers the latest epoch.
fn value_at(node: &Node, key: &Key) -> Option<(Epoch, u64)> {
    let map = node.map()?;
    let shard = route(key, map.layout());
    let (epoch, read) = node.replica(shard, |status, state| (status.epoch, state.read(key)))?;
    let value = match read {
        ReadReply::Done(Some(found)) => {
            str::from_utf8(found.value.as_bytes()).ok()?.parse().ok()?
        }
        _ => 0,
    };
    (epoch >= map.shard_origin(shard)).then_some((epoch, value))
}
