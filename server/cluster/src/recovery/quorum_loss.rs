//! Decides whether a group has lost its quorum, which replica survives, and whether a missing node may hold newer data.

use std::collections::{BTreeMap, BTreeSet};

use super::ReplicaSummary;
use crate::{
    cluster_map::{ClusterMap, Placement},
    group::ReplicaId,
    ids::NodeId,
};

/// The replicas of one group at all nodes that answer. A node without a replica has an empty summary.
pub(crate) type Summaries = BTreeMap<NodeId, ReplicaSummary>;

/// The replica with the latest log; `None` if no replica has data.
pub(crate) fn most_complete(summaries: &Summaries) -> Option<(NodeId, &ReplicaSummary)> {
    let with_data = summaries.iter().filter(|(_, it)| it.last.is_some());
    let latest = with_data.max_by_key(|(node, it)| (it.epoch, it.last, it.is_leader, **node));
    latest.map(|(node, replica)| (*node, replica))
}

/// Whether these replicas can neither elect a leader in the epoch of `placement`, nor are about to begin that epoch.
pub(crate) fn has_lost_quorum(placement: &Placement, summaries: &Summaries) -> bool {
    let Some((_, latest)) = most_complete(summaries) else {
        return true;
    };
    if latest.epoch < placement.epoch {
        // A survivor that has begun the epoch may have handed the group on since.
        let survivor = summaries.get(&placement.survivor);
        return survivor.is_none_or(|it| it.epoch >= placement.epoch);
    }
    latest.epoch > placement.epoch || !has_majority(latest, summaries, |it| !it.abstains)
}

/// Whether a majority of each set of voters that `latest` knows is left in its epoch, and `counts`.
pub(crate) fn has_majority(
    latest: &ReplicaSummary,
    summaries: &Summaries,
    counts: impl Fn(&ReplicaSummary) -> bool,
) -> bool {
    let is_left = |voter: &&ReplicaId| {
        summaries.get(&voter.node).is_some_and(|it| {
            (it.created, it.epoch) == (voter.created, latest.epoch)
                && it.last.is_some()
                && counts(it)
        })
    };
    let mut sets = latest.voters.iter();
    sets.all(|voters| 2 * voters.iter().filter(is_left).count() > voters.len())
}

/// Returns a node that does not answer and may hold newer data. Old nodes are accounted for, and so are those that are
/// declared `dead`, or whose names other nodes have taken.
///
/// Candidates are all voters that the most complete replica knows, and all other members and departing nodes,
/// which may have become voters later.
pub(crate) fn find_unaccounted(
    map: &ClusterMap,
    summaries: &Summaries,
    dead: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    let latest = most_complete(summaries).into_iter();
    let voters = latest.flat_map(|(_, it)| it.voters.iter().flatten().map(|voter| voter.node));
    map.addresses()
        .map(|to| to.node)
        .chain(voters)
        .find(|node| {
            let is_gone = dead.contains(node) || map.is_old(*node) || map.is_superseded(*node);
            !summaries.contains_key(node) && !is_gone
        })
}

/// Chooses the node that restarts the group: the one with the most complete replica or, if no
/// replica has data, one on which the group is placed.
pub(crate) fn choose_survivor(placement: &Placement, summaries: &Summaries) -> Option<NodeId> {
    let latest = most_complete(summaries).map(|(node, _)| node);
    let placed = std::iter::once(&placement.leader).chain(&placement.voters);
    let mut candidates = latest.iter().chain(placed).chain(summaries.keys());
    candidates.find(|it| summaries.contains_key(it)).copied()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{
        cluster_map::{
            MapCommand,
            tests::{initial_map, register},
        },
        group::{LogPosition, StateMachine as _},
        ids::Epoch,
    };

    fn voters<const N: usize>(nodes: [u64; N]) -> BTreeSet<ReplicaId> {
        nodes.map(|node| ReplicaId::first(NodeId(node))).into()
    }

    /// A replica with the voters 1, 2 and 3, no leader, and a log that ends at `index`.
    pub(crate) fn replica(index: u64) -> ReplicaSummary {
        ReplicaSummary {
            last: Some(LogPosition { term: 1, index }),
            voters: vec![voters([1, 2, 3])],
            ..empty()
        }
    }

    pub(crate) fn empty() -> ReplicaSummary {
        ReplicaSummary {
            epoch: Epoch::FIRST,
            ..ReplicaSummary::default()
        }
    }

    pub(crate) fn changed(
        mut replica: ReplicaSummary,
        change: fn(&mut ReplicaSummary),
    ) -> ReplicaSummary {
        change(&mut replica);
        replica
    }

    pub(crate) fn summaries(replicas: &[(u64, ReplicaSummary)]) -> Summaries {
        replicas
            .iter()
            .map(|(node, it)| (NodeId(*node), it.clone()))
            .collect()
    }

    /// The node that restarts a group of which these replicas are left, if the map has this epoch and survivor.
    fn survivor((epoch, survivor): (u64, u64), replicas: &[(u64, ReplicaSummary)]) -> Option<u64> {
        let placement = Placement {
            epoch: Epoch(epoch),
            voters: [1, 2, 3].map(NodeId).into(),
            leader: NodeId(2),
            survivor: NodeId(survivor),
        };
        let summaries = summaries(replicas);
        let chosen = choose_survivor(&placement, &summaries).map(|node| node.0);
        chosen.filter(|_| has_lost_quorum(&placement, &summaries))
    }

    const FIRST: (u64, u64) = (1, 0);

    #[test]
    fn survivor_has_the_latest_epoch_term_and_index() {
        let beats = |other| survivor(FIRST, &[(4, other), (5, replica(5))]) == Some(4);
        assert!(beats(replica(6)) && !beats(replica(4)));
        assert!(beats(changed(replica(3), |it| it.epoch = Epoch(3))));
        assert!(beats(changed(replica(3), |it| it.last =
            Some(LogPosition { term: 2, index: 3 }))));
        assert!(beats(changed(replica(5), |it| it.is_leader = true)));
        assert!(!beats(changed(replica(4), |it| it.is_leader = true)));
    }

    #[test]
    fn only_a_majority_of_the_known_voters_can_elect() {
        let beside = |other| survivor(FIRST, &[(1, replica(5)), other]);
        assert_eq!(beside((2, replica(4))), None);
        assert_eq!(beside((4, replica(4))), Some(1));
        assert_eq!(beside((2, empty())), Some(1));
        assert_eq!(
            beside((2, changed(replica(4), |it| it.abstains = true))),
            Some(1)
        );
        assert_eq!(
            beside((2, changed(replica(4), |it| it.created.index = 3))),
            Some(1)
        );
        let of_four = changed(replica(5), |it| it.voters = vec![voters([1, 2, 3, 4])]);
        assert_eq!(beside((2, of_four)), Some(2));
        let joint = changed(replica(6), |it| it.voters.push(voters([2, 3, 4])));
        assert_eq!(beside((2, joint.clone())), Some(2));
        assert_eq!(survivor(FIRST, &[(2, joint.clone()), (3, joint)]), None);
    }

    #[test]
    fn chosen_survivor_is_awaited_while_alive() {
        let beside = |other| survivor((2, 3), &[(1, replica(5)), other]);
        assert_eq!(beside((3, replica(6))), None);
        assert_eq!(
            beside((2, replica(5))),
            Some(2),
            "their majority belongs to an old epoch"
        );
        let handed_on = changed(empty(), |it| it.epoch = Epoch(2));
        assert_eq!(beside((3, handed_on)), Some(1));
    }

    #[test]
    fn group_whose_recovery_the_map_has_missed_restarts() {
        let later = changed(replica(5), |it| it.epoch = Epoch(2));
        assert_eq!(survivor(FIRST, &[(1, later.clone()), (2, later)]), Some(2));
    }

    #[test]
    fn empty_shard_restarts_on_placed_voter() {
        let at = |nodes: &[u64]| {
            let replicas: Vec<_> = nodes.iter().map(|it| (*it, empty())).collect();
            survivor(FIRST, &replicas)
        };
        assert_eq!([at(&[1, 2, 3]), at(&[3, 1]), at(&[7])], [2, 1, 7].map(Some));
    }

    #[test]
    fn unaccounted_node_blocks_recovery() {
        let missing = |map: &ClusterMap, survivor: &ReplicaSummary, dead: &[u64]| {
            let dead = dead.iter().copied().map(NodeId).collect();
            find_unaccounted(map, &summaries(&[(1, survivor.clone())]), &dead).map(|node| node.0)
        };
        let (mut map, survivor) = (initial_map(), &replica(5));
        assert_eq!(missing(&map, survivor, &[2]), Some(3));
        assert_eq!(missing(&map, survivor, &[2, 3]), None);
        let knows_more = changed(replica(5), |it| it.voters.push(voters([1, 2, 9])));
        assert_eq!(missing(&map, &knows_more, &[2, 3]), Some(9));
        // A removed node may still run.
        let _ = map.apply(&MapCommand::Remove { node: NodeId(2) });
        assert_eq!(missing(&map, &empty(), &[3]), Some(2));
        // Node 4 takes the name of node 3.
        let _ = map.apply(&register(21, "c", 3));
        assert_eq!(missing(&map, survivor, &[2]), Some(4));
        assert_eq!(missing(&map, survivor, &[2, 4]), None);
    }
}
