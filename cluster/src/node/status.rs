//! Status of this node and its cluster, as the node knows it. It may be out of date.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::sync::watch;
use trandb_engine::ShardId;

use crate::{
    cluster_map::{ClusterMap, MemberState, NodeInfo},
    group::{Group as _, RaftGroup, Role, StateMachine, Status},
    ids::{Epoch, GroupId, NodeId},
    peer::MemberId,
    protocol::ProtocolVersion,
};

use super::{groups::Groups, lifecycle::Lifecycle, replica::Replica, replica_slot::ReplicaSlot};

/// Status of a node and its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// The cluster and the id of this node.
    pub me: MemberId,
    /// Version of the cluster map. It grows with each change.
    pub map_version: u64,
    /// The cluster's version of the protocol.
    pub protocol: ProtocolVersion,
    /// All members, ordered by name.
    pub members: Vec<MemberStatus>,
    /// The meta group, then the shards.
    pub groups: Vec<GroupStatus>,
    /// Whether another node has taken this node's name, or it was removed. It should exit.
    pub evicted: bool,
    /// Whether each group has a leader and no change in progress. A new node is not ready until it
    /// votes wherever it should. Later it stays ready while it receives more shards.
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
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// The shard of the group; `None` for the meta group.
    pub shard: Option<ShardId>,
    /// The group's epoch.
    pub epoch: Epoch,
    /// The role of the replica; `None` if the group is placed on other nodes.
    pub role: Option<Role>,
    /// The latest term that the replica knows.
    pub term: u64,
    /// The leader, if it was active recently. Without a replica here, the node that answered last
    /// or the preferred leader.
    pub leader: Option<NodeId>,
    /// The voters: one set, or two during a membership change.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// Number of log entries that the replica has not applied.
    pub lag: u64,
    /// At the leader: the number of entries that each other replica lacks; `None` for all.
    pub lagging: Vec<(NodeId, Option<u64>)>,
    /// Whether two replicas of the shard had different states at the same log index.
    pub diverged: bool,
    /// The latest fingerprint of the replica, with its log index. Other replicas must have the same
    /// fingerprint there.
    pub fingerprint: Option<(u64, u64)>,
    /// Whether the replica votes if it should, the group has an active leader and no membership
    /// change in progress, and all replicas are equal.
    pub ready: bool,
}

/// Reports the status of this node and its cluster.
pub(super) struct StatusReporter {
    pub(super) me: MemberId,
    pub(super) groups: Arc<Groups>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) suspects: watch::Receiver<BTreeSet<NodeId>>,
    /// Shards whose replicas differ.
    pub(super) diverged: watch::Receiver<BTreeSet<ShardId>>,
    /// Whether the node was ready at some time.
    pub(super) has_been_ready: AtomicBool,
    /// Unset while a node that has restarted with its data catches up.
    pub(super) has_caught_up: Arc<AtomicBool>,
}

impl StatusReporter {
    pub(super) fn status(&self) -> NodeStatus {
        let node = self.me.node;
        let (map_version, members, is_removed) = self.groups.map(|map| {
            (
                map.version(),
                member_statuses(map, &self.suspects.borrow()),
                map.last_node_id() >= node && map.member(node).is_none(),
            )
        });
        let groups = self.group_statuses();
        let evicted = is_removed || self.lifecycle.is_evicted();
        NodeStatus {
            me: self.me,
            map_version,
            protocol: self.groups.map(ClusterMap::protocol),
            members,
            evicted,
            ready: !evicted && self.has_caught_up.load(Ordering::Relaxed) && self.is_ready(&groups),
            groups,
        }
    }

    fn group_statuses(&self) -> Vec<GroupStatus> {
        let shards = self.groups.shards().map(|(shard, slot)| {
            let status = shard_status(&self.groups, shard, slot);
            let diverged = self.diverged.borrow().contains(&shard);
            GroupStatus {
                diverged,
                ready: status.ready && !diverged,
                ..status
            }
        });
        std::iter::once(meta_group_status(&self.groups))
            .chain(shards)
            .collect()
    }

    /// Whether all groups are ready. Once they were, those in which this node has no vote yet no
    /// longer count.
    fn is_ready(&self, groups: &[GroupStatus]) -> bool {
        if groups.iter().all(|group| group.ready) {
            self.has_been_ready.store(true, Ordering::Relaxed);
            return true;
        }
        let votes = |group: &GroupStatus| {
            let mut sets = group.voters.iter();
            sets.any(|voters| voters.contains(&self.me.node))
        };
        self.has_been_ready.load(Ordering::Relaxed)
            && groups.iter().all(|group| group.ready || !votes(group))
    }
}

fn member_statuses(map: &ClusterMap, suspects: &BTreeSet<NodeId>) -> Vec<MemberStatus> {
    let members = map.members().values().map(|member| MemberStatus {
        node: member.node,
        info: member.info.clone(),
        state: member.state,
        suspect: suspects.contains(&member.node),
    });
    members.collect()
}

fn meta_group_status(groups: &Groups) -> GroupStatus {
    let should_vote = |map: &ClusterMap| map.meta_placement().voters.contains(&groups.node);
    let should_vote = groups.map(should_vote);
    replica_status(GroupId::META, &groups.meta_group(), should_vote)
}

fn shard_status(groups: &Groups, shard: ShardId, slot: &ReplicaSlot<Replica>) -> GroupStatus {
    if let Some(replica) = slot.replica() {
        return replica_status(GroupId::of_shard(shard), &replica, true);
    }
    let should_hold = groups.should_hold(shard);
    let placement = groups.map(|map| map.placement(shard).cloned());
    let epoch = placement
        .as_ref()
        .map_or(Epoch::FIRST, |placement| placement.epoch);
    // Before the leader adds this node, the map does not tell the actual voters.
    let placement = placement.filter(|_| !should_hold);
    let responder = slot.last_responder().map(|responder| responder.node);
    GroupStatus {
        group: GroupId::of_shard(shard),
        shard: Some(shard),
        epoch,
        role: should_hold.then_some(Role::Learner),
        term: 0,
        leader: responder.or_else(|| Some(placement.as_ref()?.leader)),
        voters: placement
            .into_iter()
            .map(|placement| placement.voters)
            .collect(),
        lag: 0,
        lagging: Vec::new(),
        diverged: false,
        fingerprint: None,
        ready: !should_hold,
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
