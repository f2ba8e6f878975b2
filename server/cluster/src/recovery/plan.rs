//! The plan of a recovery: a pure function of the reports.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU16,
};

use trandb_common::wire::cluster as wire;
use trandb_database::cluster_admin::AdminError;
use trandb_engine::{Layout, ShardId};

use super::{
    ReplicaReport, Report,
    quorum_loss::{Summaries, choose_survivor, find_unaccounted, has_lost_quorum, most_complete},
};
use crate::{
    cluster_map::{ClusterMap, MemberState, Placement, SurvivorLog},
    ids::{ClusterId, Epoch, GroupId, NodeId},
};

/// A group that was restarted from one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveredGroup {
    /// The shard; `None` for the members group.
    pub shard: Option<ShardId>,
    /// The new epoch.
    pub epoch: Epoch,
    /// The node whose replica survived.
    pub survivor: NodeId,
    /// Whether no replica had the shard's keys, so that it restarted empty, or with a partial copy of a split.
    pub is_empty: bool,
}

/// The successor of a cluster.
#[derive(Debug)]
pub struct Plan {
    /// Its first map.
    pub(crate) map: ClusterMap,
    /// The groups that restart, the members group first.
    pub(crate) groups: Vec<RecoveredGroup>,
    /// The same for the operator.
    pub(crate) overview: wire::RecoveryPlan,
}

/// The reports of all nodes that answer, and the newest of their maps.
struct Survey<'a> {
    reports: &'a BTreeMap<NodeId, Report>,
    map: &'a ClusterMap,
}

impl Plan {
    /// Plans the successor `cluster`. Returns `None` if no recovery is needed. The `reports` are of one side.
    ///
    /// # Errors
    ///
    /// A node is neither declared `dead` nor has a report, or a shard that is not in `may_start_empty` has no whole
    /// replica.
    pub(crate) fn new(
        reports: &BTreeMap<NodeId, Report>,
        dead: &[String],
        may_start_empty: &[ShardId],
        cluster: ClusterId,
    ) -> Result<Option<Self>, AdminError> {
        let rank = |report: &&Report| {
            let log = &report.replicas[0].summary;
            let term = log.last.map(|last| (log.epoch, last.term));
            (term, report.logged_map.0.revision())
        };
        let newest = reports.values().max_by_key(rank);
        let newest = newest.filter(|it| it.replicas[0].summary.last.is_some());
        let newest = newest.ok_or(AdminError::NotMember)?;
        let map = &newest.logged_map.0;
        let survey = Survey { reports, map };
        let dead = survey.find_dead(dead)?;
        let (mut successor, keeps_next_child) = survey.map_with_all_splits();
        if (may_start_empty.iter()).any(|shard| successor.placement(*shard).is_none()) {
            return Err(AdminError::UnknownShard);
        }
        if !survey.needs_recovery() {
            return Ok(None);
        }
        let admitted = reports.iter().map(|(node, it)| (*node, it.info.clone()));
        successor.found_successor(cluster, newest.node, &admitted.collect(), &dead);
        if !keeps_next_child {
            successor.unsettle_next_child();
        }
        let mut groups = vec![RecoveredGroup {
            shard: None,
            epoch: successor.members_placement().epoch,
            survivor: newest.node,
            is_empty: false,
        }];
        let count = successor.shard_count().get() + u16::from(keeps_next_child);
        let lost = (0..count).map(ShardId).filter(|it| survey.is_lost(*it));
        groups.extend(lost.filter_map(|shard| survey.restart(shard, &mut successor)));
        for group in &groups {
            let summaries = survey.summaries(group.shard);
            if let Some(node) = find_unaccounted(map, &summaries, &dead) {
                return Err(AdminError::MayHoldNewerData(survey.name(node)));
            }
        }
        let empty = groups
            .iter()
            .filter_map(|it| it.shard.filter(|_| it.is_empty));
        let empty: Vec<_> = empty.filter(|it| !may_start_empty.contains(it)).collect();
        if !empty.is_empty() {
            return Err(AdminError::WouldStartEmpty(empty));
        }
        Ok(Some(Self {
            overview: survey.overview(&successor, &groups, count),
            map: successor,
            groups,
        }))
    }
}

impl<'a> Survey<'a> {
    /// The name of a node, or its id if nothing else names it.
    fn name(&self, node: NodeId) -> String {
        let reported = self.reports.get(&node).map(|it| it.info.name.as_str());
        let name = reported.or(self.map.name_of(node));
        name.map_or_else(|| node.to_string(), str::to_owned)
    }

    /// Finds nodes by their names or by their ids, since the map may have forgotten a name.
    fn find_dead(&self, names: &[String]) -> Result<BTreeSet<NodeId>, AdminError> {
        let find = |name: &String| {
            let by_name = self.map.name_owner(name).map(|owner| owner.node);
            match by_name.or_else(|| name.parse().ok().map(NodeId)) {
                Some(node) if self.reports.contains_key(&node) => {
                    Err(AdminError::MemberAlive(self.name(node)))
                }
                node => node.ok_or(AdminError::UnknownMember),
            }
        };
        names.iter().map(find).collect()
    }

    fn replica(&self, node: NodeId, shard: Option<ShardId>) -> Option<&'a ReplicaReport> {
        let group = shard.map_or(GroupId::MEMBERS, GroupId::of_shard);
        self.reports[&node].replicas.get(usize::from(group.0))
    }

    /// The replicas of a shard or of the members group at all nodes. Those of a lost child count as empty.
    fn summaries(&self, shard: Option<ShardId>) -> Summaries {
        let origin = shard.map_or(Epoch::FIRST, |shard| self.map.shard_origin(shard));
        let summary = |node: &NodeId| {
            let summary = self.replica(*node, shard).map(|it| it.summary.clone());
            let summary = summary.filter(|it| it.epoch >= origin);
            (*node, summary.unwrap_or_default())
        };
        self.reports.keys().map(summary).collect()
    }

    /// The replicas of `shard` in its latest epoch.
    fn latest_replicas(&self, shard: ShardId) -> impl Iterator<Item = &'a ReplicaReport> {
        let epoch = most_complete(&self.summaries(Some(shard))).map(|(_, it)| it.epoch);
        let all = self.reports.keys();
        let all = all.filter_map(move |node| self.replica(*node, Some(shard)));
        all.filter(move |it| Some(it.summary.epoch) == epoch)
    }

    /// Whether `shard` needs a survivor. The map may also have missed the shard, or its last recovery.
    fn is_lost(&self, shard: ShardId) -> bool {
        let placement = self.map.recoverable_placement(shard);
        placement.is_none_or(|it| has_lost_quorum(it, &self.summaries(Some(shard))))
    }

    /// Whether `shard` is a new child whose voters all answer. They may have got their replicas since their reports.
    fn is_being_founded(&self, shard: ShardId) -> bool {
        let current = self.reports.values().filter(|it| it.is_serving);
        let mut maps = current.map(|it| &*it.map.0).chain([self.map]);
        let founders = self.map.next_child().filter(|(child, _)| *child == shard);
        let founders = founders.into_iter().flat_map(|(_, it)| it.keys());
        let replicas = self.latest_replicas(shard);
        let voters = replicas.flat_map(|it| it.summary.voters.iter().flatten());
        let mut nodes = voters.map(|it| &it.node).chain(founders);
        maps.any(|map| map.shard_count().get() <= shard.0)
            && nodes.all(|it| self.reports.contains_key(it))
    }

    fn needs_recovery(&self) -> bool {
        self.map.is_settling()
            || self.reports.values().any(|it| it.is_frozen)
            || has_lost_quorum(self.map.members_placement(), &self.summaries(None))
            || (self.map.founded_shards()).any(|it| self.is_lost(it) && !self.is_being_founded(it))
    }

    /// Returns the map with all splits that a replica proves, and whether the next split may be decided too.
    ///
    /// Shards split in a fixed order, so one shard can prove a split that another one has lost.
    fn map_with_all_splits(&self) -> (ClusterMap, bool) {
        let (mut map, absent) = (self.map.clone(), BTreeSet::new());
        let mut count = map.shard_count().get();
        let (mut possible, mut patterns) = (count, map.partitioning());
        for shard in (0..Layout::COUNT_MAX).map(ShardId) {
            if shard.0 > count {
                break;
            }
            for replica in self.latest_replicas(shard) {
                count = count.max(replica.decided_count);
                if replica.summary.proven_count > possible {
                    (possible, patterns) = (replica.summary.proven_count, &replica.patterns);
                }
            }
        }
        let (decided, patterns) = (NonZeroU16::MIN.saturating_add(count - 1), patterns.clone());
        map.record_layout(decided, &absent, &patterns);
        let target = map.reachable_shard_counts().find(|it| it.get() > count);
        if let Some(target) = target.filter(|_| possible > count && map.next_child().is_none()) {
            map.reshard_partitioned(target, &absent, &patterns);
        }
        (map, possible > count)
    }

    /// Continues `shard` from its most complete replica, in a later epoch than all known ones.
    fn restart(&self, shard: ShardId, successor: &mut ClusterMap) -> Option<RecoveredGroup> {
        let summaries = self.summaries(Some(shard));
        let placement: &Placement = successor.placement(shard)?;
        let survivor = choose_survivor(placement, &summaries)?;
        let mapped = placement.epoch.max(self.map.shard_origin(shard));
        let known = (summaries.values()).fold(mapped, |all, it| all.max(it.epoch));
        let epoch = known.next().max(successor.earliest_recovery_epoch(shard));
        let replica = &summaries[&survivor];
        let is_empty = replica.last.is_none() || replica.is_partial;
        let log = SurvivorLog {
            epoch: if is_empty { Epoch(0) } else { replica.epoch },
            last: replica.last.unwrap_or_default(),
            continued_in: epoch,
        };
        successor.recover_from(shard, survivor, log);
        Some(RecoveredGroup {
            shard: Some(shard),
            epoch,
            survivor,
            is_empty,
        })
    }

    /// Describes a `successor` with `count` groups of shards.
    fn overview(
        &self,
        successor: &ClusterMap,
        groups: &[RecoveredGroup],
        count: u16,
    ) -> wire::RecoveryPlan {
        let mut plan = wire::RecoveryPlan::default();
        for group in groups {
            let mut planned = wire::PlannedGroup::default();
            (planned.shard, planned.empty) = (group.shard.map(|it| it.0), group.is_empty);
            planned.survivor = self.name(group.survivor);
            planned.age_ms = (self.replica(group.survivor, group.shard)).and_then(|it| it.age_ms);
            plan.groups.push(planned);
        }
        plan.admitted = self.reports.keys().map(|it| self.name(*it)).collect();
        let members = successor.members().values();
        let dead = members.filter(|it| it.state == MemberState::Dead);
        plan.dead = dead.map(|it| it.info.name.clone()).collect();
        let is_whole = |it: &ReplicaReport| it.summary.last.is_some() && !it.summary.is_partial;
        let is_undone = |shard: &u16| self.latest_replicas(ShardId(*shard)).any(is_whole);
        plan.undone_shards = (count..Layout::COUNT_MAX).filter(is_undone).collect();
        plan.ends_rollback = successor.protocol() > self.map.protocol();
        plan
    }
}

impl From<RecoveredGroup> for wire::RecoveredGroup {
    fn from(group: RecoveredGroup) -> Self {
        Self {
            shard: group.shard.map(|shard| shard.0),
            epoch: group.epoch.0,
            node: group.survivor.0,
            empty: group.is_empty,
        }
    }
}
