//! Plays the disasters of a plan. Each begins in a whole cluster, and draws its victims from the members.

use std::time::Duration;

use fastrand::Rng;
use trandb_cluster::node::Node;
use trandb_engine::ShardId;
use trandb_simulation::{AdminAction, Driver as _, Fault, host_name, replica_hosts};

use super::{
    super::{plan::Disaster, world::PendingRecovery},
    Run,
};

/// The pause of the clients after which all replicas have synced all acknowledged writes, in milliseconds.
pub(super) const QUIET_MS: u64 = 2_500;

/// The time in which a node with a bad disk must have handed its leaderships over, in milliseconds.
const HANDOVER_MS: u64 = 8_000;

impl Run<'_> {
    pub(super) fn play_disaster(&mut self, disaster: Disaster, seed: u64) -> Result<(), String> {
        self.settle()?;
        let rng = &mut Rng::with_seed(seed);
        let mut hosts: Vec<usize> = self.members.iter().copied().collect();
        rng.shuffle(&mut hosts);
        match disaster {
            Disaster::DeathsDuringRemoval => self.deaths_during_removal(&hosts, rng)?,
            Disaster::PowerCutDuringRemoval => self.power_cut_during_removal(&hosts, rng)?,
            Disaster::MajorityRestartsApart => self.majority_restarts_apart(&hosts, rng)?,
            Disaster::ClockLeap => {
                let leap = AdminAction::AdvanceClock(Duration::from_hours(rng.u64(1..5)));
                self.world.lock().admin.send(hosts[0], leap);
            }
            Disaster::StalledDisk => self.stalled_disk(&hosts)?,
            Disaster::FullDisk => self.full_disk(&hosts)?,
            Disaster::Move => self.move_nodes(&hosts, rng)?,
            Disaster::MoveWithRemovedNode => self.move_with_removed_node(&hosts, rng)?,
            Disaster::Swap => self.swap_nodes(&hosts, rng)?,
        }
        self.settle()?;
        self.pause(rng.u64(500..3_000))
    }

    fn deaths_during_removal(&mut self, hosts: &[usize], rng: &mut Rng) -> Result<(), String> {
        let (survivor, others) = (hosts[0], &hosts[1..]);
        self.begin_removal(&others[..rng.usize(..=others.len())], rng)?;
        let mut victims = others.to_vec();
        rng.shuffle(&mut victims);
        let mut dead = Vec::new();
        for host in victims {
            if self.is_redundant(host) {
                self.end_process(host);
                dead.push(host);
            }
        }
        self.recover(survivor, &dead)?;
        let (staying, leaving): (Vec<usize>, Vec<usize>) = dead
            .iter()
            .partition(|host| self.members.contains(host) && rng.bool());
        for host in &leaving {
            self.remove(*host)?;
        }
        // The dead nodes miss these writes.
        self.world.lock().clients_paused = false;
        self.pause(rng.u64(1_000..4_000))?;
        for host in staying.iter().chain(&leaving) {
            self.hosts.start(*host);
        }
        self.world.lock().counts.returned += leaving.len();
        self.pause(3_000)?;
        self.until_removed_nodes_have_ended()
    }

    fn power_cut_during_removal(&mut self, hosts: &[usize], rng: &mut Rng) -> Result<(), String> {
        self.begin_removal(hosts.get(1..2).unwrap_or_default(), rng)?;
        self.cut_power();
        self.pause(1_000)?;
        self.settle()?;
        self.world.lock().clients_paused = false;
        self.until_removed_nodes_have_ended()
    }

    /// Pauses the clients, removes the nodes of `hosts`, and lets their shards begin to move.
    fn begin_removal(&mut self, hosts: &[usize], rng: &mut Rng) -> Result<(), String> {
        self.world.lock().clients_paused = true;
        self.pause(QUIET_MS)?;
        for host in hosts {
            self.remove(*host)?;
        }
        self.pause(rng.u64(..300))
    }

    /// Whether the node of `host` runs, and other voters have its cluster map and all of its writes.
    fn is_redundant(&self, host: usize) -> bool {
        let world = self.world.lock();
        let Some((_, victim)) = world.nodes.get(&host) else {
            return false;
        };
        let others = || world.nodes().filter(|(other, _)| *other != host);
        let map_version = |node: &Node| Some(node.status()?.map_version);
        let has_map = others().any(|(other, node)| {
            self.members.contains(&other) && map_version(node) >= map_version(victim)
        });
        has_map
            && (0..self.plan.shards).map(ShardId).all(|shard| {
                let writes = victim.replica(shard, |_, state| state.counter());
                others().any(|(_, node)| {
                    let copy = node.replica(shard, |status, state| {
                        status.membership.is_voter(status.node) && Some(state.counter()) >= writes
                    });
                    copy.unwrap_or(writes.is_none())
                })
            })
    }

    fn recover(&mut self, at: usize, dead: &[usize]) -> Result<(), String> {
        self.world.lock().recovery = Some(PendingRecovery {
            at,
            dead: dead.iter().map(|host| host_name(*host)).collect(),
            error: None,
        });
        self.until(|run| {
            let pending = run.world.lock().recovery.clone();
            pending.map(|pending| format!("the recovery fails: {pending:?}"))
        })
    }

    pub(super) fn until_removed_nodes_have_ended(&mut self) -> Result<(), String> {
        self.until(|run| {
            let world = run.world.lock();
            let removed = world.nodes.keys().find(|host| !run.members.contains(host));
            removed.map(|host| format!("the removed node of host {host} has not ended"))
        })
    }

    fn majority_restarts_apart(&mut self, hosts: &[usize], rng: &mut Rng) -> Result<(), String> {
        let (majority, rest) = hosts.split_at(hosts.len() / 2 + 1);
        self.world.lock().clients_paused = true;
        self.pause(QUIET_MS)?;
        for host in majority {
            self.end_process(*host);
        }
        self.pause(rng.u64(2_000..8_000))?;
        for &a in majority {
            for &b in rest {
                self.inject_one(Fault::Partition { a, b });
            }
            self.hosts.start(a);
        }
        self.world.lock().clients_paused = false;
        self.pause(rng.u64(3_000..6_000))?;
        self.inject_one(Fault::Heal);
        self.pause(2_000)
    }

    fn stalled_disk(&mut self, hosts: &[usize]) -> Result<(), String> {
        // It leads one shard, and may follow in others.
        let voters = replica_hosts(self.world.lock().nodes(), ShardId(0));
        let stalled = voters.first().copied().unwrap_or(hosts[0]);
        let disk = self.world.lock().disks[&stalled].1.clone();
        disk.set_stalled(true);
        self.pause(HANDOVER_MS)?;
        self.check_handed_over(stalled)?;
        let since = self.now();
        self.pause(4_000)?;
        let last_written = self.world.lock().last_written.clone();
        // Two voters need each other's disks.
        let idle = hosts
            .iter()
            .find(|host| last_written.get(host) < Some(&since));
        if let Some(idle) = idle.filter(|_| hosts.len() > 2) {
            return Err(format!("one disk hangs, and host {idle} cannot write"));
        }
        disk.set_stalled(false);
        Ok(())
    }

    fn full_disk(&mut self, hosts: &[usize]) -> Result<(), String> {
        let disk = self.world.lock().disks[&hosts[0]].1.clone();
        disk.set_free_bytes(0);
        self.pause(2 * HANDOVER_MS)?;
        let reads = self.world.lock().counts.read;
        self.pause(2_000)?;
        if self.world.lock().counts.read == reads {
            return Err("one disk is full, and no read succeeds".to_owned());
        }
        disk.set_free_bytes(1 << 30);
        Ok(())
    }

    /// Checks that the node of `host` leads no shard that has a majority without it.
    fn check_handed_over(&self, host: usize) -> Result<(), String> {
        let world = self.world.lock();
        for shard in (0..self.plan.shards).map(ShardId) {
            let voters = replica_hosts(world.nodes(), shard);
            if voters.len() > 2 && voters[0] == host {
                return Err(format!("host {host} leads shard {shard} with a bad disk"));
            }
        }
        Ok(())
    }
}
