//! Collects what the nodes hold of each group. Removed nodes count: they may vote, lead and hold data.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use tokio::time::Instant;
use trandb_common::Partitioning;
use trandb_engine::{Command, ShardId, Share, SplitCommand};

use super::{inquiries::fetch_summaries, quorum_loss::ReplicaSummary};
use crate::{
    cluster_map::ClusterMap,
    group::{Group as _, LogPosition, RaftGroup, Role, StateMachine},
    ids::{Epoch, GroupId, NodeId},
    limits::PEER_REQUEST_TIMEOUT,
    node::replicas::{groups::Groups, replica::Replica},
    peer::Peers,
};

impl ReplicaSummary {
    fn empty(epoch: Epoch) -> Self {
        Self {
            epoch,
            last: None,
            leader: None,
            is_leader: false,
            created: LogPosition::default(),
            voters: Vec::new(),
            abstains: false,
            is_partial_copy: Some(false),
            proven_count: 0,
            confirmed_patterns: None,
        }
    }

    fn new<S: StateMachine>(group: &RaftGroup<S>) -> Self {
        let status = group.status();
        Self {
            epoch: status.epoch,
            last: group.last_position(),
            leader: status.leader.filter(|_| status.leader_is_active),
            // After a failed transfer only an election helps, which abstaining voters prevent.
            is_leader: status.role == Role::Leader
                && (status.leader_is_active || !group.has_resigned(status.term)),
            created: group.id().created,
            voters: group.voters(),
            abstains: group.abstains(),
            is_partial_copy: Some(false),
            proven_count: 0,
            confirmed_patterns: None,
        }
    }
}

/// Summarizes what this node holds of each group, by [`GroupId`].
pub(in crate::node) fn replica_summaries(groups: &Groups) -> Vec<ReplicaSummary> {
    let founding = groups.layout.get().founding().get();
    let shards = groups.shards().map(|(shard, slot)| match slot.replica() {
        Some(replica) => ReplicaSummary {
            is_partial_copy: Some(shard.0 >= founding && !has_last_page(&replica)),
            proven_count: proven_count(groups, shard, &replica),
            confirmed_patterns: confirmed_patterns(&replica),
            ..ReplicaSummary::new(&replica)
        },
        None => ReplicaSummary::empty(slot.epoch()),
    });
    std::iter::once(ReplicaSummary::new(&groups.members_group()))
        .chain(shards)
        .collect()
}

/// The number of shards that a replica of `shard` may prove, once it has applied its whole log; 0 without a split.
pub(super) fn proven_count(groups: &Groups, shard: ShardId, replica: &RaftGroup<Replica>) -> u16 {
    // The log comes first: its commands may be applied meanwhile.
    let log = replica.unapplied_commands();
    let share = replica.read_with(|it| it.shard().share());
    let modulus = share.map_or(groups.layout.founding().count(), |it| it.modulus);
    let next_child = shard.0 + modulus.get();
    let logged = log.filter_map(|command| match command.unstamped() {
        Command::Split(step) => proven_by(step, next_child),
        _ => None,
    });
    logged
        .chain(share.map(Share::proven_count))
        .max()
        .unwrap_or(0)
}

fn proven_by(step: &SplitCommand, next_child: u16) -> Option<u16> {
    match step {
        SplitCommand::Partitioned(_, step) => proven_by(step, next_child),
        SplitCommand::Decide(_) => Some(next_child + 1),
        SplitCommand::Confirm(share) => Some(share.proven_count()),
        _ => None,
    }
}

/// The patterns of a replica that knows its split to be decided, once it has applied its whole log.
fn confirmed_patterns(replica: &RaftGroup<Replica>) -> Option<Partitioning> {
    let logged = replica
        .unapplied_commands()
        .find_map(|command| match command.unstamped() {
            Command::Split(step) => confirmed_by(step, &Partitioning::NONE),
            _ => None,
        });
    logged.or_else(|| {
        replica.read_with(|replica| {
            let shard = replica.shard();
            (shard.share().is_some() && !shard.is_unconfirmed())
                .then(|| shard.partitioning().clone())
        })
    })
}

fn confirmed_by(step: &SplitCommand, patterns: &Partitioning) -> Option<Partitioning> {
    match step {
        SplitCommand::Partitioned(patterns, step) => confirmed_by(step, patterns),
        step => matches!(step, SplitCommand::Confirm(_)).then(|| patterns.clone()),
    }
}

/// Whether the replica of a child has the last page of its split, once it has applied its whole log.
fn has_last_page(child: &RaftGroup<Replica>) -> bool {
    // The log comes first: its commands may be applied meanwhile.
    let log = child.unapplied_commands();
    let (is_whole, is_unconfirmed) = child.read_with(|replica| {
        let shard = replica.shard();
        (shard.share().is_some(), shard.is_unconfirmed())
    });
    is_whole && !is_unconfirmed
        || log.fold(is_whole, |is_whole, command| match command.unstamped() {
            Command::Split(step) => step.completes_child() || is_whole && !begins_copy(step),
            _ => is_whole,
        })
}

fn begins_copy(step: &SplitCommand) -> bool {
    match step {
        SplitCommand::Partitioned(_, step) => begins_copy(step),
        step => matches!(step, SplitCommand::Clear(_)),
    }
}

/// Collects the summaries of all nodes that answer, this node included. Leaves out the nodes in quarantine.
pub(super) async fn collect_summaries(
    groups: &Groups,
    peers: &Peers,
) -> BTreeMap<NodeId, Vec<ReplicaSummary>> {
    let others = groups.other_holders();
    let answers = others.iter().map(async |to| {
        let summaries = fetch_summaries(peers, to).await?;
        peers
            .admit(to, Instant::now() + PEER_REQUEST_TIMEOUT)
            .await
            .ok()?;
        Some((to.node, summaries))
    });
    let mut summaries: BTreeMap<_, _> = join_all(answers).await.into_iter().flatten().collect();
    summaries.insert(groups.node, replica_summaries(groups));
    if groups.map(ClusterMap::cluster_epoch) > Epoch::FIRST {
        hide_undone_splits(groups.map(Clone::clone), &mut summaries);
    }
    summaries
}

/// Lets the replicas with undone splits count as empty, unless nothing is left of the recovery that has undone them.
///
/// One such replica would bring the splits back for all shards. So either all shards go back, or none.
fn hide_undone_splits(mut map: ClusterMap, summaries: &mut BTreeMap<NodeId, Vec<ReplicaSummary>>) {
    let of_shards = summaries
        .values_mut()
        .flat_map(|all| (0..).map(ShardId).zip(all.iter_mut().skip(1)));
    let replicas: Vec<_> = of_shards.filter(|(_, it)| it.last.is_some()).collect();
    if map.may_unsettle(replicas.iter().map(|(shard, it)| (*shard, it.epoch))) {
        let _ = map.unsettle();
    }
    for (shard, replica) in replicas {
        if replica.has_undone_split(&map, shard) {
            *replica = ReplicaSummary::empty(replica.epoch);
        }
    }
}

/// Whether some node knows of a later recovery of the members group. This node's map must then recover no shard: the
/// two sides would diverge.
pub(super) fn is_outdated(
    groups: &Groups,
    summaries: &BTreeMap<NodeId, Vec<ReplicaSummary>>,
) -> bool {
    let own = groups.members_group().epoch();
    summaries_of_group(summaries, GroupId::MEMBERS)
        .values()
        .any(|replica| replica.epoch > own)
}

/// Selects the summaries of one group.
pub(super) fn summaries_of_group(
    summaries: &BTreeMap<NodeId, Vec<ReplicaSummary>>,
    group: GroupId,
) -> BTreeMap<NodeId, &ReplicaSummary> {
    let nodes = summaries.iter();
    nodes
        .filter_map(|(node, replicas)| Some((*node, replicas.get(usize::from(group.0))?)))
        .collect()
}

/// Whether another node leads the group with a majority.
pub(in crate::node) async fn is_led_elsewhere(
    groups: &Groups,
    peers: &Peers,
    group: GroupId,
) -> bool {
    let summaries = collect_summaries(groups, peers).await;
    let summaries = summaries_of_group(&summaries, group);
    let mut others = summaries.iter().filter(|(node, _)| **node != groups.node);
    others.any(|(node, replica)| replica.leader == Some(*node))
}

/// Whether any replica knows a voter that is no member, nor the predecessor of one.
pub(in crate::node) async fn has_removed_voter(groups: &Groups, peers: &Peers) -> bool {
    let summaries = collect_summaries(groups, peers).await;
    let replicas = summaries.values().flatten();
    let mut voters = replicas.flat_map(|replica| replica.voters.iter().flatten());
    groups.map(|map| {
        voters.any(|voter| map.member(voter.node).is_none() && !map.is_superseded(voter.node))
    })
}

/// Fetches the end of the log of each group that a responding node leads, in each epoch.
pub(in crate::node) async fn leaders_log_ends(
    groups: &Groups,
    peers: &Peers,
) -> BTreeMap<(GroupId, Epoch), LogPosition> {
    let mut ends = BTreeMap::new();
    for replicas in collect_summaries(groups, peers).await.into_values() {
        for (group, replica) in (0..).map(GroupId).zip(replicas) {
            if let Some(last) = replica.last.filter(|_| replica.is_leader) {
                let end = ends.entry((group, replica.epoch)).or_insert(last);
                *end = last.max(*end);
            }
        }
    }
    ends
}
