//! The map's part of a [recovery](crate::recovery): the first map of a successor, and the sides of a database.

use std::collections::{BTreeMap, BTreeSet};

use trandb_database::protocol::SUCCESSORS;

use super::{ClusterMap, IncarnationId, MemberState, NodeInfo};
use crate::{
    ids::{ClusterId, Epoch, NodeId},
    timeline::{TimelineId, TimelinePoint},
};

/// The number of node ids that a recovery skips. The lost majority may have assigned some of them, and no two processes
/// may share one.
const RECOVERY_NODE_ID_GAP: u64 = 1_000;

/// The relation of another node's cluster to this node's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// It is the same cluster.
    Own,
    /// This cluster was recovered from it.
    Ancestor,
    /// It was recovered from this cluster.
    Successor,
    /// Each has a recovery that the other lacks.
    Sibling,
    /// It is another database.
    Foreign,
}

impl ClusterMap {
    /// The id of the cluster.
    pub fn cluster(&self) -> ClusterId {
        self.plan.cluster
    }

    /// The timeline that the last recovery of the members group has begun.
    pub fn timeline(&self) -> TimelineId {
        self.timelines.present
    }

    /// The side of the cluster with the `other` map.
    pub fn side_of(&self, other: &Self) -> Side {
        let line = |map: &Self| (map.timeline(), map.members_group.epoch);
        if self.plan.members != other.plan.members {
            Side::Foreign
        } else if line(self) == line(other) {
            Side::Own
        } else if other.precedes(self) {
            Side::Ancestor
        } else if self.precedes(other) {
            Side::Successor
        } else {
            Side::Sibling
        }
    }

    /// Whether recoveries have led from this map to the `later` one. Before version 13 they have begun no timeline.
    fn precedes(&self, later: &Self) -> bool {
        let includes = |end: &TimelinePoint| {
            end.timeline == self.timeline() && self.cluster_epoch() <= end.epoch
        };
        self.members_group.epoch < later.members_group.epoch
            && (self.timeline() == later.timeline() || later.timelines.ended.iter().any(includes))
    }

    /// Whether this cluster is the direct successor of the `earlier` one, and has admitted its `node`.
    pub(crate) fn has_admitted(&self, earlier: &Self, node: NodeId) -> bool {
        self.timelines.ended.last() == Some(&TimelinePoint::end_of(earlier.timeline()))
            && self.info(node).is_some()
            && !self.is_old(node)
    }

    /// Whether `node` was left out of the recovery that has founded this cluster.
    pub fn is_old(&self, node: NodeId) -> bool {
        self.old_nodes.contains(&node)
    }

    /// The nodes that must not be called: the old nodes, and those that a copy of the cluster has left behind.
    pub(crate) fn barred_nodes(&self) -> BTreeSet<NodeId> {
        &self.old_nodes | &self.left_behind
    }

    /// Makes this the map of the successor `cluster`, whose members group continues at `survivor`. All nodes but the
    /// `admitted` ones are old. An admitted node that is no member departs.
    pub(crate) fn found_successor(
        &mut self,
        cluster: ClusterId,
        survivor: NodeId,
        admitted: &BTreeMap<NodeId, NodeInfo>,
        dead: &BTreeSet<NodeId>,
    ) {
        let members_epoch = self.members_group.epoch.next();
        let next = TimelineId {
            members_epoch,
            survivor: IncarnationId(cluster.0),
        };
        // All nodes of the ending timeline are old, whatever recoveries of shards they have made since.
        self.timelines.begin(Epoch(u64::MAX), next);
        self.timelines.is_settling = false;
        self.restart_members_group(members_epoch, survivor);
        (self.plan.cluster, self.protocol) = (cluster, self.protocol.max(SUCCESSORS));
        let known = self.addresses().map(|it| it.node);
        let known: Vec<_> = known
            .chain(dead.range(..=self.last_node_id).copied())
            .collect();
        self.old_nodes.extend(known);
        for nodes in [&mut self.old_nodes, &mut self.left_behind] {
            nodes.retain(|node| !admitted.contains_key(node));
        }
        let mut others = admitted.clone();
        for member in self.members.values_mut() {
            member.state = MemberState::Dead;
            if let Some(info) = others.remove(&member.node) {
                (member.state, member.info) = (MemberState::Up, info);
            }
        }
        self.departing.extend(others);
        self.place_groups();
    }

    pub(super) fn restart_members_group(&mut self, epoch: Epoch, survivor: NodeId) {
        (self.members_group.epoch, self.members_group.survivor) = (epoch, survivor);
        self.last_node_id = NodeId(self.last_node_id.0 + RECOVERY_NODE_ID_GAP);
        self.version += 1;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::cluster_map::{MapReply, tests::initial_map};

    /// Recovers a copy of `map` once for each element of `steps`: like an earlier release if it is `false`.
    fn recovered(map: &ClusterMap, survivor: u64, steps: &[bool]) -> ClusterMap {
        let (mut map, survivor) = (map.clone(), NodeId(survivor));
        map.protocol = SUCCESSORS;
        for founds_successor in steps {
            let epoch = map.members_group.epoch.next();
            if *founds_successor {
                let id = ClusterId(u128::from(1_000 * epoch.0 + survivor.0));
                map.found_successor(id, survivor, &BTreeMap::new(), &BTreeSet::new());
            } else {
                map.begin_epoch(epoch, survivor);
            }
        }
        ClusterMap::decode(&map.encode()).expect("its own encoding")
    }

    #[test]
    fn last_admitted_member_cannot_be_removed() {
        let (mut map, node) = (initial_map(), NodeId(1));
        let admitted = [(node, map.info(node).unwrap().clone())].into();
        map.found_successor(ClusterId(9), node, &admitted, &BTreeSet::new());
        assert_eq!(
            [1, 2].map(|it| map.remove(NodeId(it))),
            [MapReply::LastMember, MapReply::Removed]
        );
    }

    proptest! {
        #[test]
        fn sides_follow_from_the_recoveries_that_each_map_lacks(
            common in prop::collection::vec(any::<bool>(), 0..3),
            ours in prop::collection::vec(any::<bool>(), 0..3),
            theirs in prop::collection::vec(any::<bool>(), 0..3),
        ) {
            let common = recovered(&initial_map(), 2, &common);
            let expected = match (ours.is_empty(), theirs.is_empty()) {
                (true, true) => Side::Own,
                (true, false) => Side::Successor,
                (false, true) => Side::Ancestor,
                (false, false) => Side::Sibling,
            };
            let (ours, theirs) = (recovered(&common, 1, &ours), recovered(&common, 3, &theirs));
            prop_assert_eq!(ours.side_of(&theirs), expected);
        }
    }
}
