//! Convergence: without faults all nodes become ready, and all replicas of a shard become equal.

use std::collections::{BTreeMap, BTreeSet};

use trandb_cluster::{
    cluster_map::{ClusterMap, MemberState},
    group::Role,
    ids::NodeId,
    node::{GroupStatus, Node, NodeStatus},
};
use trandb_engine::{Shard, ShardId, SplitStage};

fn statuses<'a>(
    nodes: impl Iterator<Item = (usize, &'a Node)>,
) -> impl Iterator<Item = (usize, &'a Node, NodeStatus)> {
    nodes.filter_map(|(host, node)| Some((host, node, node.status()?)))
}

/// The hosts of the shard's voters, the leader first. The leader of the latest term counts; without
/// a leader the list is empty.
pub fn replica_hosts<'a>(
    nodes: impl Iterator<Item = (usize, &'a Node)>,
    shard: ShardId,
) -> Vec<usize> {
    let all: Vec<(usize, NodeStatus)> = statuses(nodes)
        .map(|(host, _, status)| (host, status))
        .collect();
    let leaders = all.iter().filter_map(|(host, status)| {
        let of_it = |group: &&GroupStatus| group.shard == Some(shard);
        let group = status.groups.iter().find(of_it)?;
        (group.role == Some(Role::Leader)).then_some((group.term, *host, &group.voters))
    });
    let Some((_, leader, voters)) = leaders.max_by_key(|(term, host, _)| (*term, *host)) else {
        return Vec::new();
    };
    let votes = |node: &NodeId| voters.iter().any(|set| set.contains(node));
    let others = all
        .iter()
        .filter(|(host, status)| *host != leader && votes(&status.me.node));
    std::iter::once(leader)
        .chain(others.map(|(host, _)| *host))
        .collect()
}

/// Finds a member that is missing, not ready or shown as left, or a group without its desired voters.
/// Returns `None` if `hosts` nodes agree.
pub fn find_membership_divergence<'a>(
    nodes: impl Iterator<Item = (usize, &'a Node)> + Clone,
    hosts: usize,
) -> Option<String> {
    let maps = nodes.clone().filter_map(|(_, node)| node.map());
    let all: Vec<(usize, NodeStatus)> = statuses(nodes)
        .map(|(host, _, status)| (host, status))
        .collect();
    if all.len() != hosts {
        return Some(format!("{} of {hosts} nodes are members", all.len()));
    }
    let map = maps.max_by_key(ClusterMap::revision)?;
    let alive: BTreeSet<NodeId> = all.iter().map(|(_, status)| status.me.node).collect();
    if map.node_ids() != alive {
        return Some(format!(
            "members and live nodes differ: {:?}, {alive:?}",
            map.members()
        ));
    }
    if let Some(member) = (map.members().values()).find(|it| it.state == MemberState::Left) {
        return Some(format!("{} runs, but has left", member.info.name));
    }
    for (host, status) in &all {
        let is_as_desired = |group: &GroupStatus| {
            let placement = match group.shard {
                Some(shard) => map.placement(shard),
                None => Some(map.members_placement()),
            };
            placement.is_some_and(|placement| group.voters == [placement.voters.clone()])
        };
        if !status.ready || !status.groups.iter().all(is_as_desired) {
            let is_wrong = |group: &&GroupStatus| !group.ready || !is_as_desired(group);
            let groups: Vec<_> = status.groups.iter().filter(is_wrong).collect();
            let problems = &status.problems;
            return Some(format!(
                "host {host} is not ready: {problems:?}, {groups:?}"
            ));
        }
    }
    None
}

/// Whether the next child of a resharding has fewer voters than it should have. No status shows its group.
pub fn child_lacks_voters(node: &Node) -> bool {
    let lacks_voters = |map: ClusterMap| {
        let (child, _) = map.next_child()?;
        let desired = map.placement(child)?.voters.len();
        node.replica(child, |status, _| {
            (status.membership.voters.iter()).any(|voters| voters.len() < desired)
        })
    };
    node.map().and_then(lacks_voters).unwrap_or(false)
}

/// Finds a difference between nodes or replicas. Returns `None` if `hosts` nodes are ready and the
/// replicas of each shard are equal.
pub fn find_divergence<'a>(
    nodes: impl Iterator<Item = (usize, &'a Node)> + Clone,
    hosts: usize,
) -> Option<String> {
    if let Some(divergence) = find_membership_divergence(nodes.clone(), hosts) {
        return Some(divergence);
    }
    let mut maps = nodes.clone().filter_map(|(_, node)| node.map());
    if let Some(child) = maps.find_map(|map| Some(map.next_child()?.0)) {
        return Some(format!("shard {child} has not split off"));
    }
    let mut version = None;
    let mut first: BTreeMap<ShardId, Option<u64>> = BTreeMap::new();
    for (host, node, status) in statuses(nodes) {
        if *version.get_or_insert(status.map_version) != status.map_version {
            return Some(format!("host {host} has another map"));
        }
        if let Some(lagging) = status.groups.iter().find(|group| group.lag > 0) {
            return Some(format!("host {host} lags: {lagging:?}"));
        }
        let held = status.groups.iter().filter(|group| group.role.is_some());
        for shard in held.filter_map(|group| group.shard) {
            if let Some(Some(stage)) = node.replica(shard, |_, shard| unfinished_split(shard)) {
                return Some(format!(
                    "the split of shard {shard} is still {stage:?} at host {host}"
                ));
            }
            let digest = node.replica(shard, |_, shard| shard.digest());
            if *first.entry(shard).or_insert(digest) != digest {
                return Some(format!("host {host} has another state of {shard}"));
            }
        }
    }
    None
}

/// The stage of a split that must go on. A parent may keep its leftovers while a snapshot is open, and a killed copy
/// leaves its snapshot open.
pub fn unfinished_split(shard: &Shard) -> Option<SplitStage> {
    let stage = shard.split_stage()?;
    (stage != SplitStage::Decided || shard.memory_use().views == 0).then_some(stage)
}
