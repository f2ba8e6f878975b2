//! Checks the invariants on all replicas of one group.

use trandb_cluster::group::{Group as _, Membership, Role, Status};
use trandb_simulation::{ElectionSafety, LogMatching, StateMachineSafety};

use super::{
    super::{node::GROUP, world::World},
    durability, no_refused_writes,
};

fn voters(membership: &Membership) -> String {
    let sets = membership.voters.iter().map(|set| {
        let nodes: Vec<String> = set.iter().map(ToString::to_string).collect();
        nodes.join(" ")
    });
    sets.collect::<Vec<_>>().join(" and ")
}

/// The invariants, with the state that they compare between ticks.
#[derive(Default)]
pub(crate) struct Invariants {
    election_safety: ElectionSafety,
    log_matching: LogMatching,
    state_machine_safety: StateMachineSafety,
    last: Vec<Status>,
    was_joint: bool,
}

impl Invariants {
    /// Checks all replicas. Returns whether a membership change has just entered its joint
    /// configuration.
    pub(crate) fn check_tick(&mut self, world: &mut World) -> Result<bool, String> {
        let statuses: Vec<Status> = world.alive().map(|(_, group)| group.status()).collect();
        if let Some(violation) = world.history.take_violation() {
            return Err(violation);
        }
        if statuses == self.last {
            return Ok(false);
        }
        for status in &statuses {
            if status.role == Role::Leader {
                let is_new =
                    self.election_safety
                        .check(GROUP, status.epoch, status.term, status.node)?;
                world.counts.elections += usize::from(is_new);
            }
        }
        for (_, group) in world.alive() {
            let status = group.status();
            let changed = !self
                .last
                .iter()
                .any(|last| last.node == status.node && last.last_applied == status.last_applied);
            if changed && let Some(applied) = status.last_applied {
                group.read_with(|shard| {
                    let digest = shard.digest();
                    self.log_matching.check(status.node, applied)?;
                    self.state_machine_safety
                        .check(status.node, applied, digest)?;
                    durability::check(status.node, shard, &world.history)?;
                    no_refused_writes::check(status.node, shard, &world.history)
                })?;
            }
        }
        let snapshots = world.alive().filter(|(_, group)| {
            // Only a snapshot moves the purged part beyond the end of the log.
            let now = group.status();
            let before = self.last.iter().find(|last| last.node == now.node);
            let had = before.and_then(|before| before.last_index);
            now.last_purged
                .is_some_and(|purged| had.is_none_or(|had| purged.index > had))
        });
        let snapshots = snapshots.count();
        world.counts.snapshots += snapshots;
        // A successor of the leader completes the change only if the followers have the joint
        // configuration.
        let followers = statuses.iter().filter(|status| status.role != Role::Leader);
        let have_it = followers.filter(|status| status.membership.is_joint());
        let joint = have_it.count() >= statuses.len().div_ceil(2).max(2) - 1;
        let begins = joint && !self.was_joint;
        world.counts.joint += usize::from(begins);
        self.was_joint = joint;
        let changed_statuses = statuses.iter().filter(|now| !self.last.contains(now));
        for status in changed_statuses {
            world.trace.add(format_args!(
                "{} {:?} term {} leader {} log {}..{} applied {} digest {:016x} voters {}",
                status.node,
                status.role,
                status.term,
                status.leader.unwrap_or_default(),
                status.last_purged.map_or(0, |purged| purged.index + 1),
                status.last_index.map_or(0, |last| last + 1),
                status.last_applied.map_or(0, |applied| applied.index),
                status
                    .last_applied
                    .map_or(0, |at| self.state_machine_safety.digest_at(at.index)),
                voters(&status.membership),
            ));
        }
        self.last = statuses;
        Ok(begins)
    }

    /// Checks all replicas after they agree.
    pub(crate) fn check_converged(world: &World) -> Result<(), String> {
        for (process, group) in world.alive() {
            group.read_with(|shard| {
                durability::check_converged(process.node, shard, &world.history)?;
                no_refused_writes::check(process.node, shard, &world.history)
            })?;
        }
        Ok(())
    }
}
