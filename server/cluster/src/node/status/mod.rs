//! Status of this node and its cluster, as the node knows it. It may be out of date.

mod report;

use std::{
    collections::{BTreeMap, BTreeSet},
    num::{NonZeroU8, NonZeroU16},
    sync::atomic::Ordering,
};

use trandb_common::Partitioning;
use trandb_database::protocol::ProtocolVersion;
use trandb_engine::ShardId;

use super::health::{
    peer_health::PeerHealth,
    problems::{NodeProblem, ProblemKind, reported_problems},
};
use crate::{
    cluster_map::{ClusterMap, MemberState, NodeInfo},
    group::{RaftGroup, Role, StateMachine, Status},
    ids::{Epoch, GroupId, NodeId},
    node::{
        context::Context,
        names::node_name,
        replicas::{groups::Groups, replica::Replica, slot::ReplicaSlot},
    },
    node_health::{HealthReport, SplitObstacle},
    peer::MemberId,
};

/// Status of a node and its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// The cluster and the id of this node.
    pub me: MemberId,
    /// Version of the cluster map. It grows with each change.
    pub map_version: u64,
    /// The cluster's version of the protocol.
    pub protocol: ProtocolVersion,
    /// The number of voters in each shard, if there are that many members.
    pub replicas: NonZeroU8,
    /// The number of shards that splits are to reach.
    pub target_shards: NonZeroU16,
    /// The zone whose members should lead.
    pub leader_zone: Option<String>,
    /// The patterns of the partitions.
    pub partitioning: Partitioning,
    /// The memory of each shard at its leader, in bytes.
    pub shard_bytes: Vec<Option<u64>>,
    /// All members, ordered by name.
    pub members: Vec<MemberStatus>,
    /// The removed nodes that may still vote, lead and hold data.
    pub departing: Vec<MemberStatus>,
    /// The problems of all nodes, this one included.
    pub problems: Vec<NodeProblem>,
    /// The checkpoints of all nodes that respond: the name of the node, and the path.
    pub checkpoints: Vec<(String, String)>,
    /// The members group, then the shards.
    pub groups: Vec<GroupStatus>,
    /// Whether another node has taken this node's name, or it was removed. It should exit.
    pub evicted: bool,
    /// Whether this node's disk responds, each group is available, and those in which the node votes have no
    /// change in progress. A new node is not ready until it votes wherever it should. Later it stays ready
    /// while it receives more shards.
    pub ready: bool,
}

/// Status of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// Its node id.
    pub node: NodeId,
    /// Its name, addresses and zone.
    pub info: NodeInfo,
    /// Its state in the cluster map.
    pub state: MemberState,
    /// Whether it missed this node's last probes. The API calls such a member silent.
    pub suspect: bool,
}

/// Status of a group and of this node's replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// The shard of the group; `None` for the members group.
    pub shard: Option<ShardId>,
    /// The group's epoch.
    pub epoch: Epoch,
    /// The role of the replica; `None` if the group is placed on other nodes.
    pub role: Option<Role>,
    /// The latest term that the replica knows.
    pub term: u64,
    /// The leader, if it was active recently. Without a replica here, the node that has reported to lead.
    pub leader: Option<NodeId>,
    /// The voters: one set, or two during a membership change.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// Number of log entries that the replica has not applied.
    pub lag: u64,
    /// At the leader: the number of entries that each other replica lacks; `None` if unknown.
    pub lagging: Vec<(NodeId, Option<u64>)>,
    /// Whether two replicas of the shard had different states at the same log index.
    pub diverged: bool,
    /// The latest fingerprint of the replica, with its log index. Other replicas must have the same
    /// fingerprint there.
    pub fingerprint: Option<(u64, u64)>,
    /// Whether the group has an active leader, and a majority of voters whose disks respond.
    pub available: bool,
    /// Whether the group is available and has no membership change in progress, the replica votes if it
    /// should, and all replicas are equal.
    pub ready: bool,
}

impl GroupStatus {
    fn has_voter(&self, node: NodeId) -> bool {
        self.voters.iter().any(|voters| voters.contains(&node))
    }
}

impl Context {
    /// The status of this node and its cluster.
    pub(crate) fn status(&self) -> NodeStatus {
        let peers = self.peer_health.borrow();
        let mut groups = self.group_statuses(&peers);
        // The next child of a resharding serves nothing yet. Only a node that starts waits for its vote there,
        // unless the resharding stands still.
        let children = groups.split_off(
            groups
                .len()
                .min(1 + usize::from(self.groups.layout.get().count().get())),
        );
        let own = self.health.report(&self.groups);
        let mut reports = peers.reports.values().chain([&own]);
        // A recovery may have undone the split of a child that this node still has a slot for.
        let is_founded = |shard| self.groups.map(|map| map.is_founded(shard));
        let mut children = children
            .iter()
            .filter(|it| it.shard.is_some_and(is_founded));
        let has_children = self.has_been_ready.load(Ordering::Relaxed)
            || children.all(|child| child.ready)
            || reports.any(|report| {
                matches!(report.obstacles.split, Some(SplitObstacle::Unavailable(_)))
            });
        let (me, evicted) = (self.groups.me(), self.groups.eviction().is_some());
        let ready = !evicted
            && !self.groups.is_paused()
            && !self.health.is_stalled()
            && self.has_caught_up.load(Ordering::Relaxed)
            && has_children
            && self.is_ready(&groups);
        let bytes = |shard| {
            let here = own.obstacles.shard_bytes.get(&shard).copied();
            here.or_else(|| peers.shard_bytes(shard))
        };
        let member = |node, info: &NodeInfo, state| MemberStatus {
            node,
            info: info.clone(),
            state,
            suspect: peers.suspects.contains(&node),
        };
        self.groups.map(|map| NodeStatus {
            me,
            map_version: map.version(),
            protocol: map.protocol(),
            replicas: map.replicas(),
            target_shards: map.target_shard_count(),
            leader_zone: map.leader_zone().map(str::to_owned),
            partitioning: map.partitioning().clone(),
            shard_bytes: groups
                .iter()
                .filter_map(|group| group.shard)
                .map(bytes)
                .collect(),
            members: (map.members().values())
                .map(|it| member(it.node, &it.info, it.state))
                .collect(),
            departing: (map.departing().iter())
                .map(|(node, info)| member(*node, info, MemberState::Up))
                .collect(),
            problems: find_problems(map, &peers, &own, &groups, self.recovery_problems(map)),
            checkpoints: (peers.reports.values().chain([&own]))
                .flat_map(|it| {
                    (it.checkpoints.iter()).map(|path| (node_name(map, it.node), path.clone()))
                })
                .collect(),
            evicted,
            ready,
            groups,
        })
    }

    /// The problems that no report of a probe has.
    fn recovery_problems(&self, map: &ClusterMap) -> Vec<(NodeId, ProblemKind)> {
        let (me, others) = (self.groups.node, self.health.other_sides.borrow());
        let two_sides =
            (!others.is_empty()).then(|| (me, ProblemKind::OtherCluster(others.join(", "))));
        let mut frozen = self.health.frozen.borrow().clone();
        frozen.retain(|node| !map.is_old(*node));
        frozen.extend((self.groups.is_frozen() || map.is_settling()).then_some(me));
        let unfinished = frozen
            .into_iter()
            .map(|node| (node, ProblemKind::RecoveryUnfinished));
        two_sides.into_iter().chain(unfinished).collect()
    }

    /// Whether this node or another one knows an active leader of `shard`.
    pub(crate) fn has_leader(&self, shard: ShardId) -> bool {
        let peers = self.peer_health.borrow();
        let is_available = |slot| shard_status(&self.groups, &peers, shard, slot).available;
        peers.leader(shard).is_some() || self.groups.slot(shard).is_some_and(is_available)
    }

    fn group_statuses(&self, peers: &PeerHealth) -> Vec<GroupStatus> {
        let shards = self.groups.shards().map(|(shard, slot)| GroupStatus {
            diverged: self.diverged.borrow().contains(&shard),
            ..shard_status(&self.groups, peers, shard, slot)
        });
        let all = std::iter::once(members_group_status(&self.groups)).chain(shards);
        all.map(|mut status| {
            status.available &= self.can_commit(peers, &status.voters);
            status.ready &= status.available && !status.diverged;
            status
        })
        .collect()
    }

    /// Whether stalled disks leave a majority of each set of `voters`. A node with a stalled disk answers
    /// heartbeats, so its leader stays active.
    fn can_commit(&self, peers: &PeerHealth, voters: &[BTreeSet<NodeId>]) -> bool {
        let is_stalled = |node: &NodeId| {
            peers.is_stalled(*node) || *node == self.groups.node && self.health.is_stalled()
        };
        let stores = |node: &&NodeId| !is_stalled(node) && !peers.suspects.contains(node);
        voters.iter().all(|voters| {
            !voters.iter().any(is_stalled)
                || 2 * voters.iter().filter(stores).count() > voters.len()
        })
    }

    /// Whether all groups are ready. Once they were, those in which this node has no vote only have to be
    /// available.
    fn is_ready(&self, groups: &[GroupStatus]) -> bool {
        if groups.iter().all(|group| group.ready) {
            self.has_been_ready.store(true, Ordering::Relaxed);
            return true;
        }
        let votes = |group: &GroupStatus| group.has_voter(self.groups.node);
        self.has_been_ready.load(Ordering::Relaxed)
            && groups
                .iter()
                .all(|group| group.ready || group.available && !votes(group))
    }
}

fn find_problems(
    map: &ClusterMap,
    peers: &PeerHealth,
    own: &HealthReport,
    groups: &[GroupStatus],
    local: Vec<(NodeId, ProblemKind)>,
) -> Vec<NodeProblem> {
    let reports = peers.reports.values().chain([own]);
    let responds = |node: &NodeId| reports.clone().any(|report| report.node == *node);
    let lagging: BTreeMap<_, _> = reports
        .clone()
        .flat_map(|report| &report.obstacles.lagging)
        .map(|(node, shard)| (*node, ProblemKind::ReplicaLags(*shard)))
        .chain(
            groups
                .iter()
                .flat_map(|group| not_rebuilt(map, group))
                .filter(|(node, _)| responds(node)),
        )
        .filter(|(node, _)| !local.contains(&(*node, ProblemKind::RecoveryUnfinished)))
        .collect();
    let transfers = reports.clone().flat_map(|report| &report.transfers);
    let failed = transfers.filter(|(_, transfer)| transfer.has_failed);
    let failed: BTreeMap<_, _> = failed
        .map(|(group, transfer)| (transfer.to, ProblemKind::TransferFails(*group)))
        .collect();
    let reported =
        reports.flat_map(|report| reported_problems(report).map(|kind| (report.node, kind)));
    let votes = |node: &&NodeId| groups.iter().any(|group| group.has_voter(**node));
    let down = map
        .departing()
        .keys()
        .filter(|node| peers.suspects.contains(node))
        .filter(votes);
    let cut_off = peers
        .cut_links()
        .filter_map(|(from, to)| Some((from, ProblemKind::CutOff(map.info(to)?.name.clone()))));
    let all = reported
        .chain(local)
        .chain(cut_off)
        .chain(lagging)
        .chain(failed)
        .chain(down.map(|node| (*node, ProblemKind::RemovedVoterDown)));
    let mut problems: Vec<_> = all
        .map(|(node, kind)| NodeProblem::new(map, node, kind))
        .collect();
    problems.sort_by(|a, b| a.member.cmp(&b.member));
    problems
}

/// The nodes that a recovered shard waits for, while it has fewer voters than it should.
fn not_rebuilt(map: &ClusterMap, group: &GroupStatus) -> Vec<(NodeId, ProblemKind)> {
    if let (Some(shard), Some(voters)) = (group.shard, group.voters.first())
        && let Some(placement) = map.placement(shard)
        && placement.survivor != NodeId::NONE
        && voters.len() < placement.voters.len()
    {
        let missing = placement.voters.difference(voters);
        return missing
            .map(|node| (*node, ProblemKind::NotRebuilt(shard)))
            .collect();
    }
    Vec::new()
}

fn members_group_status(groups: &Groups) -> GroupStatus {
    let should_vote = |map: &ClusterMap| map.members_placement().voters.contains(&groups.node);
    let should_vote = groups.map(should_vote);
    replica_status(GroupId::MEMBERS, &groups.members_group(), should_vote)
}

fn shard_status(
    groups: &Groups,
    peers: &PeerHealth,
    shard: ShardId,
    slot: &ReplicaSlot<Replica>,
) -> GroupStatus {
    let replica = slot.current_replica();
    let local = replica.map(|replica| replica_status(GroupId::of_shard(shard), &replica, true));
    let should_hold = groups.should_hold(shard);
    match local {
        Some(local) if local.available || should_hold && local.has_voter(groups.node) => local,
        // The replica is arriving or leaving.
        Some(local) => {
            let remote = remote_status(groups, peers, shard);
            GroupStatus {
                leader: remote.leader,
                available: remote.available,
                ..local
            }
        }
        None => GroupStatus {
            role: should_hold.then_some(Role::Learner),
            ready: !should_hold,
            ..remote_status(groups, peers, shard)
        },
    }
}

/// The status of a shard as other nodes report it.
fn remote_status(groups: &Groups, peers: &PeerHealth, shard: ShardId) -> GroupStatus {
    let placement = groups.map(|map| map.placement(shard).cloned());
    let epoch = placement.as_ref().map_or(Epoch::FIRST, |it| it.epoch);
    // Before the leader adds this node, the map does not tell the actual voters.
    let placement = placement.filter(|placement| !placement.voters.contains(&groups.node));
    let reported = peers
        .leader(shard)
        .filter(|leader| leader.group.epoch >= epoch);
    let leader = reported.map(|leader| leader.node);
    GroupStatus {
        group: GroupId::of_shard(shard),
        shard: Some(shard),
        epoch,
        leader,
        voters: match reported {
            Some(leader) => leader.group.voters.clone(),
            None => placement
                .into_iter()
                .map(|placement| placement.voters)
                .collect(),
        },
        available: leader.is_some(),
        ready: true,
        ..GroupStatus::default()
    }
}

fn replica_status<S: StateMachine>(
    group: GroupId,
    replica: &RaftGroup<S>,
    should_vote: bool,
) -> GroupStatus {
    let status = replica.status();
    let applied = status.last_applied.map(|position| position.index);
    // The number of entries after `index`. Indexes start at 0.
    let lag = |index: Option<u64>| {
        let entries = status.last_index.map_or(0, |last| last + 1);
        entries.saturating_sub(index.map_or(0, |index| index + 1))
    };
    GroupStatus {
        group,
        shard: group.shard(),
        epoch: status.epoch,
        role: Some(status.role),
        term: status.term,
        leader: status.leader.filter(|_| status.leader_is_active),
        lag: lag(applied),
        lagging: status
            .match_index
            .iter()
            .map(|(node, index)| (*node, index.map(|index| lag(Some(index)))))
            .collect(),
        diverged: false,
        fingerprint: replica.fingerprints().first().copied(),
        available: status.leader_is_active,
        ready: is_ready(&status, should_vote),
        voters: status.membership.voters,
    }
}

/// Whether the group has an active leader, and a uniform, applied membership that contains the
/// replica: as a voter if it should vote.
fn is_ready(status: &Status, should_vote: bool) -> bool {
    let membership = &status.membership;
    let is_applied = membership.position.is_some_and(|position| {
        status
            .last_applied
            .is_some_and(|applied| applied.index >= position.index)
    });
    let is_member = if should_vote {
        membership.is_voter(status.node)
    } else {
        membership.members.contains_key(&status.node)
    };
    status.leader_is_active && is_member && !membership.is_joint() && is_applied
}
