//! Placement of groups on nodes: pure functions that choose the voters and leaders of each group.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::NodeId;

/// A node that can hold replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PlacementNode<'a> {
    pub(super) id: NodeId,
    /// Its failure zone. An empty one is shared with no other node.
    pub(super) zone: &'a str,
    /// Whether its zone should have a voter and the leader of each group.
    pub(super) is_in_leader_zone: bool,
    /// Whether it can lead.
    pub(super) is_up: bool,
    /// Whether other nodes should take over its replicas.
    pub(super) is_dead: bool,
}

/// The nodes with their zones and their numbers of replicas.
struct Balancer<'a> {
    nodes: &'a [PlacementNode<'a>],
    zones: BTreeMap<NodeId, &'a str>,
    loads: BTreeMap<NodeId, usize>,
}

/// Gives each group `replicas` voters, or all nodes if there are fewer. The voters cover as many
/// zones as possible, the load is balanced, and as few replicas as possible move. Dead nodes keep
/// their replicas if too few nodes are alive: taking them away would make no group safer.
///
/// The order of `nodes` must not change when a node restarts.
pub(super) fn assign_voters(
    groups: &mut [&mut BTreeSet<NodeId>],
    nodes: &[PlacementNode<'_>],
    replicas: usize,
) {
    let size = replicas.min(nodes.len());
    let holds = |node: &PlacementNode<'_>| {
        let held = groups.iter().filter(|group| group.contains(&node.id));
        held.count()
    };
    let (mut dead, mut nodes): (Vec<PlacementNode<'_>>, Vec<_>) =
        nodes.iter().partition(|node| node.is_dead);
    dead.sort_by_key(|node| std::cmp::Reverse(holds(node)));
    nodes.extend(dead.into_iter().take(size.saturating_sub(nodes.len())));
    let nodes = &nodes[..];
    let mut balancer = Balancer {
        nodes,
        zones: nodes.iter().map(|node| (node.id, node.zone)).collect(),
        loads: nodes.iter().map(|node| (node.id, 0)).collect(),
    };
    for group in &mut *groups {
        group.retain(|node| balancer.loads.contains_key(node));
        for node in group.iter() {
            balancer.adjust_load(*node, 1);
        }
    }
    for group in &mut *groups {
        while group.len() > size {
            balancer.remove_voter(group);
        }
        while group.len() < size {
            balancer.add_voter(group);
        }
    }
    // Each move reduces the zone conflicts, or keeps them and balances the load: both loops end.
    while groups.iter_mut().any(|group| balancer.spread_zones(group)) {}
    for group in &mut *groups {
        balancer.cover_leader_zone(group);
    }
    while balancer.rebalance(groups) {}
}

impl Balancer<'_> {
    fn load(&self, node: NodeId) -> usize {
        self.loads.get(&node).copied().unwrap_or(0)
    }

    fn adjust_load(&mut self, node: NodeId, change: isize) {
        if let Some(load) = self.loads.get_mut(&node) {
            *load = load.saturating_add_signed(change);
        }
    }

    /// The number of other voters in the zone of `node`.
    fn zone_conflicts(&self, group: &BTreeSet<NodeId>, node: NodeId) -> usize {
        self.zone_conflicts_after_move(group, node, node)
    }

    /// The number of voters in the zone of `to`, after it has replaced `from`.
    fn zone_conflicts_after_move(
        &self,
        group: &BTreeSet<NodeId>,
        from: NodeId,
        to: NodeId,
    ) -> usize {
        let zone = |node| self.zones.get(&node).copied().unwrap_or_default();
        let mine = zone(to);
        if mine.is_empty() {
            return 0;
        }
        let others = group.iter().filter(|other| **other != from);
        others.filter(|other| zone(**other) == mine).count()
    }

    fn non_voters<'a>(&'a self, group: &'a BTreeSet<NodeId>) -> impl Iterator<Item = NodeId> + 'a {
        let all = self.nodes.iter().map(|node| node.id);
        all.filter(|node| !group.contains(node))
    }

    fn remove_voter(&mut self, group: &mut BTreeSet<NodeId>) {
        let most = |node: &NodeId| (self.zone_conflicts(group, *node), self.load(*node));
        if let Some(node) = group.iter().copied().max_by_key(most) {
            group.remove(&node);
            self.adjust_load(node, -1);
        }
    }

    fn add_voter(&mut self, group: &mut BTreeSet<NodeId>) {
        let least = |node: &NodeId| (self.zone_conflicts(group, *node), self.load(*node));
        if let Some(node) = self.non_voters(group).min_by_key(least) {
            group.insert(node);
            self.adjust_load(node, 1);
        }
    }

    fn move_voter(&mut self, group: &mut BTreeSet<NodeId>, from: NodeId, to: NodeId) {
        group.remove(&from);
        group.insert(to);
        self.adjust_load(from, -1);
        self.adjust_load(to, 1);
    }

    /// Makes one move that reduces the zone conflicts of a group. Returns whether there was one.
    fn spread_zones(&mut self, group: &mut BTreeSet<NodeId>) -> bool {
        let from = group.iter().copied();
        let from = from.max_by_key(|node| (self.zone_conflicts(group, *node), self.load(*node)));
        let Some(from) = from else { return false };
        let conflicts = self.zone_conflicts(group, from);
        let better = |to: &NodeId| self.zone_conflicts_after_move(group, from, *to) < conflicts;
        let to = self.non_voters(group).filter(better);
        let Some(to) = to.min_by_key(|to| {
            (
                self.zone_conflicts_after_move(group, from, *to),
                self.load(*to),
            )
        }) else {
            return false;
        };
        self.move_voter(group, from, to);
        true
    }

    fn is_in_leader_zone(&self, id: NodeId) -> bool {
        self.nodes
            .iter()
            .any(|node| node.id == id && node.is_in_leader_zone)
    }

    /// Moves a voter into the leaders' zone if the group has none there. That happens with more zones than replicas.
    fn cover_leader_zone(&mut self, group: &mut BTreeSet<NodeId>) {
        if group.iter().any(|node| self.is_in_leader_zone(*node)) {
            return;
        }
        let from = group.iter().copied().max_by_key(|node| self.load(*node));
        let to = self
            .non_voters(group)
            .filter(|node| self.is_in_leader_zone(*node))
            .min_by_key(|node| self.load(*node));
        if let Some((from, to)) = from.zip(to) {
            self.move_voter(group, from, to);
        }
    }

    /// Whether a move takes the group's only voter out of the leaders' zone.
    fn uncovers_leader_zone(&self, group: &BTreeSet<NodeId>, from: NodeId, to: NodeId) -> bool {
        self.is_in_leader_zone(from)
            && !self.is_in_leader_zone(to)
            && self.zone_conflicts(group, from) == 0
    }

    /// Moves one replica to a node with at least two replicas less, unless that adds a zone
    /// conflict. Returns whether there was such a move.
    fn rebalance(&mut self, groups: &mut [&mut BTreeSet<NodeId>]) -> bool {
        let mut by_load: Vec<NodeId> = self.nodes.iter().map(|node| node.id).collect();
        by_load.sort_by_key(|node| self.load(*node));
        for &from in by_load.iter().rev() {
            for &to in &by_load {
                if self.load(from) < self.load(to) + 2 {
                    break;
                }
                let found = groups.iter_mut().find(|group| {
                    group.contains(&from)
                        && !group.contains(&to)
                        && !self.uncovers_leader_zone(group, from, to)
                        && self.zone_conflicts_after_move(group, from, to)
                            <= self.zone_conflicts(group, from)
                });
                if let Some(group) = found {
                    self.move_voter(group, from, to);
                    return true;
                }
            }
        }
        false
    }
}

/// Chooses a leader for each group: a voter that is up, in the leaders' zone if possible, with balanced numbers of leaders.
pub(super) fn assign_leaders<'a>(
    groups: impl Iterator<Item = &'a BTreeSet<NodeId>>,
    nodes: &[PlacementNode<'_>],
) -> Vec<NodeId> {
    let mut leads: BTreeMap<NodeId, usize> = BTreeMap::new();
    groups
        .map(|group| {
            let voters = nodes.iter().filter(|node| group.contains(&node.id));
            let fewest = voters.min_by_key(|node| {
                let so_far = leads.get(&node.id).copied().unwrap_or(0);
                (!node.is_up, !node.is_in_leader_zone, so_far)
            });
            let leader = fewest.map_or(NodeId::NONE, |node| node.id);
            *leads.entry(leader).or_insert(0) += 1;
            leader
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ZONES: [&str; 4] = ["", "x", "y", "z"];

    fn nodes_in_zones(zones: &[(usize, bool)]) -> Vec<PlacementNode<'static>> {
        let node = |(node, (zone, is_up)): (u64, &(usize, bool))| PlacementNode {
            id: NodeId(node),
            zone: ZONES[*zone],
            is_in_leader_zone: false,
            is_up: *is_up,
            is_dead: false,
        };
        (1..).zip(zones).map(node).collect()
    }

    fn assign(groups: &mut [BTreeSet<NodeId>], nodes: &[PlacementNode<'_>], replicas: usize) {
        let mut groups: Vec<&mut BTreeSet<NodeId>> = groups.iter_mut().collect();
        assign_voters(&mut groups, nodes, replicas);
    }

    fn loads(groups: &[BTreeSet<NodeId>], nodes: &[PlacementNode<'_>]) -> Vec<usize> {
        let load = |node| groups.iter().filter(|group| group.contains(&node)).count();
        nodes.iter().map(|node| load(node.id)).collect()
    }

    fn imbalance(counts: &[usize]) -> usize {
        counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0)
    }

    fn distinct_zones(group: &BTreeSet<NodeId>, nodes: &[PlacementNode<'_>]) -> usize {
        let here = nodes.iter().filter(|node| group.contains(&node.id));
        let (nowhere, zones): (Vec<&str>, Vec<&str>) =
            here.map(|node| node.zone).partition(|zone| zone.is_empty());
        nowhere.len() + zones.into_iter().collect::<BTreeSet<_>>().len()
    }

    #[test]
    fn new_node_gets_share_with_few_moves() {
        let nodes = nodes_in_zones(&[(0, true); 4]);
        let mut groups = vec![BTreeSet::from([1, 2, 3].map(NodeId)); 16];
        let before = groups.clone();
        assign(&mut groups, &nodes, 3);
        assert_eq!(loads(&groups, &nodes), [12; 4]);
        let moves = groups.iter().zip(&before);
        let moves: Vec<usize> = moves
            .map(|(now, then)| now.difference(then).count())
            .collect();
        assert_eq!(
            moves.iter().sum::<usize>(),
            12,
            "one move for each new replica"
        );
        assert_eq!(moves.iter().max(), Some(&1));
    }

    #[test]
    fn replicas_are_spread_over_zones() {
        let nodes = nodes_in_zones(&[(1, true), (1, true), (2, true), (2, true), (3, true)]);
        let mut groups = vec![BTreeSet::from([1, 2, 3].map(NodeId)); 8];
        assign(&mut groups, &nodes, 3);
        for group in &groups {
            assert_eq!(distinct_zones(group, &nodes), 3, "{group:?}");
        }
        // The only node of its zone holds all groups; the other nodes share the rest.
        assert_eq!(loads(&groups, &nodes), [4, 4, 4, 4, 8]);
    }

    #[test]
    fn dead_nodes_lose_and_regain_replicas() {
        let mut nodes = nodes_in_zones(&[(0, true); 5]);
        let mut groups = vec![BTreeSet::new(); 10];
        assign(&mut groups, &nodes, 3);
        let kill = |nodes: &mut [PlacementNode<'_>], number: usize| nodes[number].is_dead = true;
        kill(&mut nodes, 1);
        assign(&mut groups, &nodes, 3);
        assert_eq!(loads(&groups, &nodes)[1], 0);
        kill(&mut nodes, 3);
        assign(&mut groups, &nodes, 3);
        assert_eq!(loads(&groups, &nodes), [10, 0, 10, 0, 10]);
        // Two nodes are left: the third replica stays where it is.
        kill(&mut nodes, 4);
        assign(&mut groups, &nodes, 3);
        assert_eq!(loads(&groups, &nodes), [10, 0, 10, 0, 10]);
        for node in &mut nodes {
            node.is_dead = false;
        }
        assign(&mut groups, &nodes, 3);
        assert_eq!(loads(&groups, &nodes), [6; 5]);
    }

    #[test]
    fn departed_node_leads_as_last_resort() {
        let nodes = nodes_in_zones(&[(0, true), (0, false), (0, true)]);
        let all = BTreeSet::from([1, 2, 3].map(NodeId));
        let second = BTreeSet::from([NodeId(2)]);
        let groups = [&all, &all, &all, &second, &all];
        let leaders = assign_leaders(groups.into_iter(), &nodes);
        assert_eq!(leaders, [1, 3, 1, 2, 3].map(NodeId));
    }

    proptest! {
        #[test]
        fn leader_zone_gets_a_voter_and_the_leader_of_each_group(
            zones in prop::collection::vec((0..4_usize, Just(true)), 1..9),
            groups in 1..12_usize,
            replicas in 1..4_usize,
        ) {
            let mut nodes = nodes_in_zones(&[zones, vec![(1, true)]].concat());
            let mut groups = vec![BTreeSet::new(); groups];
            assign(&mut groups, &nodes, replicas);
            for node in &mut nodes {
                node.is_in_leader_zone = node.zone == ZONES[1];
            }
            assign(&mut groups, &nodes, replicas);
            for leader in assign_leaders(groups.iter(), &nodes) {
                prop_assert!(nodes.iter().any(|node| node.id == leader && node.is_in_leader_zone));
            }
            let settled = groups.clone();
            assign(&mut groups, &nodes, replicas);
            prop_assert_eq!(groups, settled, "a second run changes nothing");
        }

        #[test]
        fn placement_is_complete_balanced_and_stable(
            zones in prop::collection::vec((0..4_usize, any::<bool>()), 1..9),
            before in prop::collection::vec(prop::collection::btree_set(0..12_u64, 0..6), 1..20),
            replicas in 1..6_usize,
            dead in prop::collection::btree_set(0..12_u64, 0..3),
        ) {
            let mut nodes = nodes_in_zones(&zones);
            let mut groups: Vec<BTreeSet<NodeId>> = before
                .iter()
                .map(|group| group.iter().copied().map(NodeId).collect())
                .collect();
            assign(&mut groups, &nodes, replicas);
            let size = replicas.min(nodes.len());
            let nowhere = zones.iter().filter(|(zone, _)| *zone == 0).count();
            let named: BTreeSet<usize> = zones.iter().map(|(zone, _)| *zone).filter(|zone| *zone != 0).collect();
            let most_zones = size.min(nowhere + named.len());
            for group in &groups {
                prop_assert_eq!(group.len(), size);
                prop_assert!(group.iter().all(|node| (1..=zones.len() as u64).contains(&node.0)));
                prop_assert_eq!(distinct_zones(group, &nodes), most_zones, "{:?} of {:?}", group, nodes);
            }
            if named.is_empty() {
                prop_assert!(imbalance(&loads(&groups, &nodes)) <= 1, "{:?}", groups);
            }
            let settled = groups.clone();
            assign(&mut groups, &nodes, replicas);
            prop_assert_eq!(&groups, &settled, "a second run changes nothing");
            for node in &mut nodes {
                node.is_dead = dead.contains(&node.id.0);
            }
            let alive = nodes.iter().filter(|node| !node.is_dead).count();
            let mut without = groups.clone();
            assign(&mut without, &nodes, replicas);
            for group in &without {
                prop_assert_eq!(group.len(), size);
                let held_by_dead = group.iter().filter(|node| dead.contains(&node.0)).count();
                prop_assert_eq!(held_by_dead, size.saturating_sub(alive));
            }
            let leaders = assign_leaders(groups.iter(), &nodes);
            for (leader, group) in leaders.iter().zip(&groups) {
                prop_assert!(group.contains(leader));
            }
            if size == nodes.len() {
                // With a replica of every group on every node, the leaders are balanced.
                let up = nodes.iter().filter(|node| node.is_up);
                let led: Vec<usize> = up
                    .map(|node| leaders.iter().filter(|leader| **leader == node.id).count())
                    .collect();
                prop_assert!(imbalance(&led) <= 1, "{:?}", led);
            }
        }
    }
}
