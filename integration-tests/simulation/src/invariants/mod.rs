//! Invariants of all nodes, one in each file. The test module `detects_bugs` shows that each one
//! notices its violation.
//!
//! | invariant | checked | module |
//! |---|---|---|
//! | one database, and no reused node id | after each tick | `unique_node_ids` |
//! | at most one leader per term | after each tick | `election_safety` |
//! | replicas keep their term and applied entries | after each tick | `persistent_state` |
//! | an outdated replica stays until its successor is whole | after each tick | `kept_copies` |
//! | a recovered replica arrives after its map | after each tick | `stored_epochs` |
//! | the map knows every running voter | after each tick | `known_voters` |
//! | settings change only on request | after each tick | `requested_settings` |
//! | logs match | after each tick, for applied entries | `log_matching` |
//! | replicas with the same applied entries are equal | after each tick | `state_machine_safety` |
//! | the time of a shard never falls | after each tick | here |
//! | no lock without a prepared attempt | after each tick | `no_orphaned_locks` |
//! | one decision per transaction | at each reply of a shard | `atomic_commitment` |
//! | a node that is well can write | at each write of the ledger | `honest_status` |
//! | all nodes are ready and equal | after the faults | `convergence` |
//!
//! A check is skipped in ticks that change none of its inputs.
//!
//! The [ledger](crate::ledger) judges the histories of clients.

use std::collections::{BTreeMap, BTreeSet};

use trandb_cluster::{
    group::{LogPosition, Progress, Role, Status},
    ids::{Epoch, GroupId, NodeId},
    node::{GroupStatus, Node},
};
use trandb_engine::{LogTime, Shard, ShardId};

use crate::AdminQueues;

mod atomic_commitment;
mod convergence;
mod election_safety;
mod honest_status;
mod kept_copies;
mod known_voters;
mod log_matching;
mod no_orphaned_locks;
mod persistent_state;
mod requested_settings;
mod state_machine_safety;
mod stored_epochs;
mod unique_node_ids;

pub use self::{
    atomic_commitment::AtomicCommitment,
    convergence::{
        child_lacks_voters, find_divergence, find_membership_divergence, replica_hosts,
        unfinished_split,
    },
    election_safety::ElectionSafety,
    honest_status::HonestStatus,
    kept_copies::KeptCopies,
    known_voters::KnownVoters,
    log_matching::LogMatching,
    no_orphaned_locks::find_orphaned_locks,
    persistent_state::PersistentState,
    requested_settings::RequestedSettings,
    state_machine_safety::StateMachineSafety,
    stored_epochs::check_stored_epochs,
    unique_node_ids::UniqueNodeIds,
};

/// The events of a tick.
#[derive(Debug, Default)]
pub struct TickReport {
    /// Descriptions of processes that became members.
    pub new_members: Vec<String>,
    /// The hosts of new leaders, each with its group.
    pub elections: Vec<(usize, GroupId)>,
    /// The number of replicas that received a snapshot.
    pub snapshots: usize,
}

/// The invariants of all nodes, with the state that they compare between ticks.
#[derive(Debug, Default)]
pub struct Invariants {
    unique_node_ids: UniqueNodeIds,
    election_safety: ElectionSafety,
    kept_copies: KeptCopies,
    known_voters: KnownVoters,
    persistent_state: PersistentState,
    requested_settings: RequestedSettings,
    shard_logs: BTreeMap<(ShardId, Epoch), (LogMatching, StateMachineSafety)>,
    last_applied: BTreeMap<(NodeId, ShardId, Epoch), Option<LogPosition>>,
    /// The time of each shard at its last checked entry.
    clocks: BTreeMap<(ShardId, Epoch), (LogPosition, LogTime)>,
    /// The last checked progress of each process.
    progress: BTreeMap<u64, Vec<Progress>>,
    /// The last checked revision of the map of each process.
    map_revisions: BTreeMap<u64, Option<(Epoch, u64)>>,
    /// The processes that were live at the last check.
    live: Vec<u64>,
}

impl Invariants {
    /// Announces that a node has crashed, and may restart from its disk.
    pub fn expect_replay(&mut self, node: NodeId) {
        self.persistent_state.expect_replay(node);
    }

    /// Announces that a node starts from an earlier copy of its disk.
    pub fn expect_earlier_disk(&mut self) {
        self.persistent_state = PersistentState::default();
        self.progress
            .retain(|process, _| self.live.contains(process));
    }

    /// Checks all live nodes. Each comes with its host and the number of its process. `check` gets
    /// each replica that has applied new entries.
    ///
    /// # Errors
    ///
    /// An invariant is violated.
    pub fn check_tick<'a>(
        &mut self,
        nodes: impl Iterator<Item = (usize, u64, &'a Node)>,
        admin: &AdminQueues,
        mut check: impl FnMut(NodeId, &Shard) -> Result<(), String>,
    ) -> Result<TickReport, String> {
        let mut report = TickReport::default();
        let nodes: Vec<_> = nodes.collect();
        let processes = nodes.iter().map(|(_, process, _)| *process);
        let mut is_reconfigured = !processes.clone().eq(self.live.iter().copied());
        for &(_, process, node) in &nodes {
            let progress = node.progress();
            // Most ticks change nothing at most nodes.
            let Some(progress) = progress.filter(|now| Some(now) != self.progress.get(&process))
            else {
                continue;
            };
            // An old node that has yielded comes back as another node.
            let node_of = |replicas: &[Progress]| replicas.first().map(|it| it.id.node);
            let before = self.progress.remove(&process);
            let before = before.filter(|it| node_of(it) == node_of(&progress));
            let before = before.unwrap_or_default();
            self.kept_copies.check(&before, &progress, |group| {
                let (map, me) = (node.map()?, progress.first()?.id.node);
                let placement = map.placement(group.shard()?)?;
                placement.voters.contains(&me).then_some(placement.epoch)
            })?;
            check_stored_epochs(&before, &progress, |shard| {
                let (map, me) = (node.map()?, progress.first()?.id.node);
                if map.placement(shard)?.survivor == me {
                    node.epoch_on_disk(shard)
                } else {
                    node.stored_epoch(shard)
                }
            })?;
            for replica in progress.iter().filter(|now| !before.contains(now)) {
                self.persistent_state.check(replica)?;
                if let Some(shard) = replica.group.shard() {
                    let looked = node.replica(shard, |status, state| {
                        self.check_replica((replica.id.node, shard), status, state, &mut check)
                    });
                    looked.transpose()?;
                    let earlier = before
                        .iter()
                        .find(|it| (it.group, it.id) == (replica.group, replica.id));
                    report.snapshots += replica
                        .installed_snapshots
                        .saturating_sub(earlier.map_or(0, |it| it.installed_snapshots));
                }
            }
            let revision = node.map_revision();
            let has_new_map = self.map_revisions.insert(process, revision) != Some(revision);
            if has_new_map && let Some(map) = node.map() {
                self.requested_settings.check(&map, &admin.sent())?;
            }
            is_reconfigured |= has_new_map
                || !progress
                    .iter()
                    .map(without_log)
                    .eq(before.iter().map(without_log));
            self.progress.insert(process, progress);
        }
        // A status is expensive, and new entries alone change no id, leader or voter.
        if is_reconfigured {
            self.set_live(processes.collect());
            self.check_configuration(&nodes, &mut report)?;
        }
        Ok(report)
    }

    /// Records the live processes. A node that has exited by itself may restart from its disk too.
    fn set_live(&mut self, live: Vec<u64>) {
        let ended = self.live.iter().filter(|process| !live.contains(process));
        for replica in ended.filter_map(|process| self.progress.get(process)?.first()) {
            self.persistent_state.expect_replay(replica.id.node);
        }
        self.live = live;
    }

    /// Checks the ids of all live nodes, and the leaders and voters of their groups.
    fn check_configuration(
        &mut self,
        nodes: &[(usize, u64, &Node)],
        report: &mut TickReport,
    ) -> Result<(), String> {
        for &(host, process, node) in nodes {
            let Some(status) = node.status() else {
                continue;
            };
            let me = status.me.node;
            if self.unique_node_ids.check(status.me, process)? {
                let member = format!("host {host}, process {process}, is node {me}");
                report.new_members.push(member);
            }
            for group in &status.groups {
                if group.role == Some(Role::Leader) {
                    let is_new =
                        self.election_safety
                            .check(group.group, group.epoch, group.term, me)?;
                    report
                        .elections
                        .extend(is_new.then_some((host, group.group)));
                    self.check_voters(node, group, nodes)?;
                }
            }
        }
        Ok(())
    }

    /// Checks the voters of a group that `leader` leads. `nodes` are all live ones.
    fn check_voters(
        &mut self,
        leader: &Node,
        group: &GroupStatus,
        nodes: &[(usize, u64, &Node)],
    ) -> Result<(), String> {
        let replicas = nodes
            .iter()
            .filter_map(|(_, process, _)| self.progress.get(process)?.first());
        let running: BTreeSet<NodeId> = replicas.map(|replica| replica.id.node).collect();
        let voters = group.voters.iter().flatten().copied();
        let voters = voters.filter(|voter| running.contains(voter)).collect();
        let term = (group.group, (group.epoch, group.term));
        leader
            .map()
            .map_or(Ok(()), |map| self.known_voters.check(term, &voters, &map))
    }

    /// Checks a replica.
    fn check_replica(
        &mut self,
        (me, shard): (NodeId, ShardId),
        status: &Status,
        state: &Shard,
        check: &mut impl FnMut(NodeId, &Shard) -> Result<(), String>,
    ) -> Result<(), String> {
        let had_applied = self
            .last_applied
            .insert((me, shard, status.epoch), status.last_applied)
            .flatten();
        if let Some(applied) = status
            .last_applied
            .filter(|_| status.last_applied != had_applied)
        {
            let replicated = self.shard_logs.entry((shard, status.epoch));
            let (log_matching, state_machine_safety) = replicated.or_default();
            log_matching.check(me, applied)?;
            state_machine_safety.check(me, applied, state.digest())?;
            let clock = state.clock();
            let earlier = self.clocks.insert((shard, status.epoch), (applied, clock));
            if earlier.is_some_and(|(at, before)| at < applied && before > clock) {
                return Err(format!(
                    "the time of shard {shard} runs backwards at node {me}"
                ));
            }
            if let Some(violation) = find_orphaned_locks(state) {
                return Err(format!("shard {} at node {me}: {violation}", shard.0));
            }
            check(me, state)?;
        }
        Ok(())
    }
}

/// The part of a replica's progress that ordinary writes do not change.
fn without_log(progress: &Progress) -> Progress {
    Progress {
        last_index: None,
        last_applied: None,
        ..*progress
    }
}
