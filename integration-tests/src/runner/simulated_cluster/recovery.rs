//! The recovery of a deployment, and the return of the nodes that have missed it.

use std::{collections::BTreeSet, time::Duration};

use tokio::sync::oneshot;
use trandb_cluster::{
    ids::Epoch,
    node::{AdminError, Node, RecoveredGroup},
};
use trandb_common::Key;
use trandb_engine::{ReadReply, ShardId, route};
use trandb_simulation::{Driver as _, host_name};

use super::{
    operator::WHOLE_WITHIN, process::RECOVERY_TIMEOUT, simulation::Simulation,
    state::RecoveryRequest,
};

/// The time in which the last messages of the dead arrive, and the survivors load their disks.
const AFTERMATH_MS: u64 = 2_500;

/// The time in which a node stores what it has learned of a recovery.
const STORED_MS: u64 = 2_000;

/// The commands after which a recovery must have succeeded. Each refusal names one obstacle.
const COMMANDS_MAX: usize = 10;

/// The flags of a recovery, which the operator takes from the refusals.
#[derive(Default)]
struct Flags {
    dead: BTreeSet<String>,
    may_start_empty: Vec<ShardId>,
}

impl Simulation<'_> {
    /// Kills all nodes but those of two hosts, and recovers the cluster at the first. A node that has missed an earlier
    /// recovery cannot survive: the two recoveries would diverge.
    pub(super) fn recover(&mut self, host: usize, other: usize) -> Result<bool, String> {
        if !self.is_current(host) {
            return Ok(false);
        }
        let survivors = BTreeSet::from([host, if self.is_current(other) { other } else { host }]);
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
            let recovered = self.repeat_recovery(host)?;
            if survivors.len() > 1 && !recovered.is_empty() && self.may_survive_alone(host) {
                self.context.instrumentation.tally.count("survivor died");
                return self.recover(host, host);
            }
            self.pause(STORED_MS)?;
            if survivors.len() == 1 && recovered.iter().any(|group| group.shard.is_none()) {
                let mut cluster = self.cluster.lock();
                cluster
                    .machines
                    .iter_mut()
                    .for_each(|(it, machine)| machine.is_recovered_over = *it != host);
            }
        } else {
            for victim in victims {
                self.hosts.start(victim);
            }
        }
        self.end_loss();
        Ok(can_recover)
    }

    /// Whether the other survivor of a recovery dies at once. The node of `host` must know that whole recovery.
    fn may_survive_alone(&self, host: usize) -> bool {
        let deployment = self.context.scenario.deployment();
        let own = self.cluster.lock().node(host).and_then(Node::map);
        deployment.is_some_and(|it| it.loses_a_survivor)
            && self.can_survive(host)
            && own.map(|it| it.cluster_epoch()) == self.newest_map().map(|it| it.cluster_epoch())
    }

    /// Whether a host runs a member that has stored the cluster's map.
    fn can_survive(&self, host: usize) -> bool {
        let has_map = |node: &Node| {
            node.progress()
                .is_some_and(|groups| groups[0].last_index.is_some())
        };
        let is_member = self
            .cluster
            .lock()
            .node(host)
            .is_some_and(|node| has_map(node) && !node.is_evicted());
        is_member && self.is_current(host)
    }

    /// Whether the disk of a host has a node that knows all recoveries.
    fn is_current(&self, host: usize) -> bool {
        let mut cluster = self.cluster.lock();
        let running = cluster
            .node(host)
            .and_then(Node::map)
            .map(|map| map.cluster_epoch());
        let machine = cluster.machine(host);
        machine.disk.is_some()
            && !machine.has_exited
            && running.unwrap_or(machine.epoch) >= self.operator.epoch
    }

    /// A recovery may lose only the writes that no survivor has.
    fn forgive_what_the_survivors_lack(&self) {
        let cluster = self.cluster.lock();
        self.operator.ledger.forgive(|key| {
            let key = Key::new(key).expect("legal");
            let values = cluster.nodes().filter_map(|(_, node)| value_at(node, &key));
            values.max().map_or(0, |(_, value)| value)
        });
    }

    /// Follows the advice of each refusal, until the command succeeds.
    fn repeat_recovery(&mut self, mut host: usize) -> Result<Vec<RecoveredGroup>, String> {
        let (mut flags, mut last) = (Flags::default(), None);
        for _ in 0..COMMANDS_MAX {
            let result = self.command_recovery(host, &flags)?;
            self.log(format_args!(
                "recovery without {:?}: {result:?}",
                flags.dead
            ));
            let is_running = |name: &String| {
                self.running_hosts()
                    .into_iter()
                    .any(|it| host_name(it) == *name)
            };
            match &result {
                Ok(recovered) => return Ok(recovered.clone()),
                Err(AdminError::MayHoldNewerData(name)) if !is_running(name) => {
                    flags.dead.insert(name.clone());
                }
                Err(AdminError::MissedMember(name)) => {
                    let mut running = self.running_hosts().into_iter();
                    host = running.find(|it| host_name(*it) == *name).unwrap_or(host);
                }
                Err(AdminError::WouldStartEmpty(shards)) => {
                    self.context
                        .instrumentation
                        .tally
                        .count("shard restarted empty");
                    flags.may_start_empty.extend(shards);
                    self.operator.ledger.forgive(|_| 0);
                }
                Err(_) => flags.dead.clear(),
            }
            last = result.err();
        }
        Err(format!("the recovery keeps failing: {last:?}"))
    }

    /// Runs one command. It names all nodes of the host's map that do not run.
    fn command_recovery(
        &mut self,
        host: usize,
        flags: &Flags,
    ) -> Result<Result<Vec<RecoveredGroup>, AdminError>, String> {
        let (sender, mut result) = oneshot::channel();
        let mut cluster = self.cluster.lock();
        let map = cluster
            .node(host)
            .and_then(Node::map)
            .ok_or("the survivor has exited")?;
        let running: BTreeSet<_> = cluster
            .nodes()
            .filter_map(|(_, node)| Some(node.status()?.me.node))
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
        drop(cluster);
        let deadline = self.now() + RECOVERY_TIMEOUT + Duration::from_secs(5);
        while self.now() < deadline {
            self.advance()?;
            if let Ok(result) = result.try_recv() {
                // A recovered map disowns the nodes that it has missed, and they may have the shard.
                let after = self.cluster.lock().node(host).and_then(Node::map);
                if let Err(AdminError::WouldStartEmpty(shards)) = &result
                    && shards.iter().any(|it| it.0 < map.layout().founding().get())
                    && after.is_some_and(|after| after.revision().0 > map.revision().0)
                {
                    return Err("a refused recovery has restarted the members group".to_owned());
                }
                return Ok(result);
            }
        }
        Err("a recovery outlasts its deadline".to_owned())
    }

    /// Starts a node from an earlier copy of its disk, if no group depends on its present disk.
    pub(super) fn return_from_copy(&mut self, host: usize, copy: usize) -> Result<bool, String> {
        let may_return = |host| {
            let mut cluster = self.cluster.lock();
            let machine = cluster.machine(host);
            (machine.has_exited || machine.is_recovered_over) && !machine.copies.is_empty()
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
            self.cluster.lock().machine(*host).disk.is_some() && !self.is_current(*host)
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
        self.context
            .instrumentation
            .tally
            .count("dead node returned");
        self.start_among_others(&outdated)
    }

    /// Starts nodes that may have missed a recovery. As the manual demands, they can reach the recovered cluster until
    /// they know of it.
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
        let members_epoch = self
            .newest_map()
            .map_or(Epoch::FIRST, |map| map.revision().0);
        for host in hosts {
            self.hosts.start(*host);
        }
        self.advance()?;
        self.run_until(
            self.now() + WHOLE_WITHIN,
            "a node has not learned of the recovery",
            |run| {
                let has_learned = |host: usize| {
                    let progress = run.cluster.lock().node(host).and_then(Node::progress);
                    let is_stored = progress.is_some_and(|groups| groups[0].epoch >= members_epoch);
                    run.cluster.lock().machine(host).has_exited || is_stored && run.is_current(host)
                };
                hosts
                    .iter()
                    .find(|host| !has_learned(**host))
                    .map(|host| host_name(*host))
            },
        )?;
        self.pause(STORED_MS)
    }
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
