//! Decides whether a group has lost its quorum, which replica survives, and whether a missing
//! member may hold newer data: pure functions of the cluster map and of the summaries that members
//! report.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trandb_common::Partitioning;
use trandb_engine::ShardId;

use crate::{
    cluster_map::{ClusterMap, Placement},
    group::{LogPosition, ReplicaId},
    ids::{Epoch, NodeId},
    node::config::RecoveryMode,
};

/// A node's summary of its replica of one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) struct ReplicaSummary {
    pub(super) epoch: Epoch,
    pub(super) last: Option<LogPosition>,
    /// The leader, if it was active recently. A leader only names itself while a majority follows
    /// it. Followers may still name a leader that has lost its majority.
    pub(super) leader: Option<NodeId>,
    /// Whether the replica leads, or did so last.
    pub(super) is_leader: bool,
    /// The creation of the replica, which tells it from earlier ones of the same node.
    pub(super) created: LogPosition,
    pub(super) voters: Vec<BTreeSet<ReplicaId>>,
    /// Whether the replica takes no part in elections.
    pub(super) abstains: bool,
    /// Whether it is the replica of a child that lacks pages of its split. `None` from a release before version 13,
    /// whose encoding lacks it.
    #[serde(skip)]
    pub(super) is_partial_copy: Option<bool>,
    /// The number of shards that its splits prove. 0 without a split, and from a release before version 13.
    #[serde(skip)]
    pub(in crate::node) proven_count: u16,
    /// The patterns of its last split, if it knows that split to be decided.
    #[serde(skip)]
    pub(in crate::node) confirmed_patterns: Option<Partitioning>,
}

impl ReplicaSummary {
    /// Whether the replica is known to be a partial copy.
    pub(in crate::node) fn is_partial(&self) -> bool {
        self.is_partial_copy == Some(true)
    }

    /// Whether this replica of `shard` has a split that a recovery has undone.
    pub(super) fn has_undone_split(&self, map: &ClusterMap, shard: ShardId) -> bool {
        map.has_undone(shard, self.epoch, self.proven_count)
    }

    /// Whether its node runs a release that does not speak version 13.
    pub(super) fn is_of_earlier_release(&self) -> bool {
        self.is_partial_copy.is_none()
    }
}

/// The replicas that are left of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Survivors<'a> {
    /// No recovery is needed: a leader exists, could be elected, or is about to begin a new epoch.
    Sufficient,
    /// The quorum is lost, and this node has the most complete replica.
    MostComplete(NodeId, &'a ReplicaSummary),
    /// No member that answers has any data.
    NoData,
}

impl Survivors<'_> {
    /// Whether the survivors lack keys of any age, and not only the latest writes.
    pub(super) fn lack_keys(&self) -> bool {
        match self {
            Self::Sufficient => false,
            Self::MostComplete(_, replica) => replica.is_partial(),
            Self::NoData => true,
        }
    }
}

/// Finds the survivors of a group from the summaries of all nodes that answer. Replicas from before the group's
/// [`origin`](ClusterMap::shard_origin) belong to a lost group with the same id.
pub(super) fn find_survivors<'a>(
    placement: &Placement,
    origin: Epoch,
    summaries: &BTreeMap<NodeId, &'a ReplicaSummary>,
) -> Survivors<'a> {
    let is_led = summaries.iter().any(|(node, replica)| {
        let is_credible = |leader| leader == *node || !summaries.contains_key(&leader);
        replica.epoch >= placement.epoch && replica.leader.is_some_and(is_credible)
    });
    let with_data = summaries
        .iter()
        .filter(|(_, replica)| replica.last.is_some() && replica.epoch >= origin);
    let most_complete = with_data
        .max_by_key(|(node, replica)| (replica.epoch, replica.last, replica.is_leader, **node));
    let Some((node, most_complete)) = most_complete else {
        return Survivors::NoData;
    };
    // A survivor that has begun the epoch may have handed the shard on since.
    let survivor = summaries.get(&placement.survivor);
    let is_about_to_begin = most_complete.epoch < placement.epoch
        && survivor.is_some_and(|it| it.epoch < placement.epoch);
    let could_elect = most_complete.epoch >= placement.epoch
        && has_majority(most_complete, summaries, |replica| !replica.abstains);
    if is_led || is_about_to_begin || could_elect {
        Survivors::Sufficient
    } else {
        Survivors::MostComplete(*node, most_complete)
    }
}

/// Whether a majority of each set of voters that `latest` knows is left in its epoch, and `counts`.
pub(super) fn has_majority(
    latest: &ReplicaSummary,
    summaries: &BTreeMap<NodeId, &ReplicaSummary>,
    counts: impl Fn(&ReplicaSummary) -> bool,
) -> bool {
    let is_left = |voter: &&ReplicaId| {
        summaries.get(&voter.node).is_some_and(|replica| {
            let is_the_voter = replica.created == voter.created;
            is_the_voter
                && replica.epoch == latest.epoch
                && replica.last.is_some()
                && counts(replica)
        })
    };
    let mut sets = latest.voters.iter();
    sets.all(|voters| 2 * voters.iter().filter(is_left).count() > voters.len())
}

/// Whether only abstentions keep a group from electing a leader, and no leader is left that could end them.
fn is_blocked_by_abstentions(
    survivors: &Survivors<'_>,
    summaries: &BTreeMap<NodeId, &ReplicaSummary>,
) -> bool {
    let Survivors::MostComplete(_, latest) = survivors else {
        return false;
    };
    let current = || {
        summaries
            .values()
            .filter(|replica| replica.epoch == latest.epoch)
    };
    has_majority(latest, summaries, |_| true)
        && current().any(|replica| replica.abstains)
        && !current().any(|replica| replica.is_leader)
}

/// Whether the nodes that do not answer are so many that the others are no majority of the voters. A voter that answers
/// without a replica is not lost: it may have received one since.
fn are_voters_gone(
    survivors: &Survivors<'_>,
    summaries: &BTreeMap<NodeId, &ReplicaSummary>,
) -> bool {
    let Survivors::MostComplete(_, latest) = survivors else {
        return false;
    };
    let answers = |voter: &&ReplicaId| summaries.contains_key(&voter.node);
    let mut sets = latest.voters.iter();
    sets.any(|voters| 2 * voters.iter().filter(answers).count() <= voters.len())
}

/// Whether two successive rounds show the same replicas of a group. Nodes answer at different times, so only then has
/// the group had these replicas at one moment.
pub(super) fn is_steady(rounds: [&BTreeMap<NodeId, &ReplicaSummary>; 2]) -> bool {
    let [earlier, later] = rounds.map(|round| {
        let with_data = round.iter().filter(|(_, it)| it.last.is_some());
        with_data.map(|(node, it)| (node, it.epoch, it.created, &it.voters))
    });
    earlier.eq(later)
}

/// Returns a node that does not answer and may hold newer data than the survivors. Nodes that are
/// declared `dead`, or whose names other nodes have taken, are accounted for.
///
/// Candidates are all voters that the most complete replica knows, and all other members and departing nodes,
/// which may have become voters later.
pub(super) fn find_unaccounted(
    survivors: &Survivors<'_>,
    map: &ClusterMap,
    summaries: &BTreeMap<NodeId, &ReplicaSummary>,
    dead: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    let mut candidates = map.node_ids();
    candidates.extend(map.departing().keys());
    match survivors {
        Survivors::Sufficient => return None,
        Survivors::MostComplete(_, replica) => {
            candidates.extend(replica.voters.iter().flatten().map(|voter| voter.node));
        }
        Survivors::NoData => {}
    }
    candidates.into_iter().find(|node| {
        !summaries.contains_key(node) && !dead.contains(node) && !map.is_superseded(*node)
    })
}

/// Chooses the node that restarts the group: the one with the most complete replica or, if no
/// replica has data, one on which the group is placed.
pub(super) fn choose_survivor(
    survivors: &Survivors<'_>,
    placement: &Placement,
    summaries: &BTreeMap<NodeId, &ReplicaSummary>,
) -> Option<NodeId> {
    match survivors {
        Survivors::Sufficient => None,
        Survivors::MostComplete(node, _) => Some(*node),
        Survivors::NoData => {
            let placed = std::iter::once(&placement.leader).chain(&placement.voters);
            let mut candidates = placed.chain(summaries.keys());
            candidates
                .find(|node| summaries.contains_key(node))
                .copied()
        }
    }
}

/// Returns an epoch that is later than every known one.
pub(super) fn next_epoch(survivors: &Survivors<'_>, placement: &Placement) -> Epoch {
    match survivors {
        Survivors::MostComplete(_, replica) => placement.epoch.max(replica.epoch).next(),
        Survivors::Sufficient | Survivors::NoData => placement.epoch.next(),
    }
}

/// Returns the epoch and the survivor with which `mode` allows to recover a shard. Without an
/// operator only the map can prove that the missing voters are dead, and no shard starts empty.
pub(super) fn plan_automatic_recovery(
    mode: RecoveryMode,
    map: &ClusterMap,
    shard: ShardId,
    summaries: &BTreeMap<NodeId, &ReplicaSummary>,
) -> Option<(Epoch, NodeId)> {
    let placement = map.recoverable_placement(shard)?;
    let survivors = find_survivors(placement, map.shard_origin(shard), summaries);
    let is_outdated =
        matches!(survivors, Survivors::MostComplete(_, it) if it.epoch < placement.epoch);
    let is_allowed = match mode {
        _ if survivors == Survivors::NoData => false,
        _ if placement.epoch.is_inherited() => true,
        _ if is_outdated => mode == RecoveryMode::Auto,
        _ if is_blocked_by_abstentions(&survivors, summaries) => true,
        _ if !are_voters_gone(&survivors, summaries) => false,
        RecoveryMode::Manual => false,
        RecoveryMode::AutoIfLeader => {
            matches!(survivors, Survivors::MostComplete(_, replica) if replica.is_leader)
        }
        RecoveryMode::Auto => true,
    };
    let survivor = choose_survivor(&survivors, placement, summaries)?;
    let unaccounted = find_unaccounted(&survivors, map, summaries, &BTreeSet::new());
    (is_allowed && unaccounted.is_none()).then(|| (next_epoch(&survivors, placement), survivor))
}

/// Finds a node by its name or by its id, since the map may have forgotten the name.
pub(super) fn find_node(map: &ClusterMap, name: &str) -> Option<NodeId> {
    let by_name = map.name_owner(name).map(|owner| owner.node);
    by_name.or_else(|| name.parse().ok().map(NodeId))
}

#[cfg(test)]
mod tests {
    use crate::{
        cluster_map::{
            MapCommand,
            tests::{initial_map, register},
        },
        group::StateMachine as _,
    };

    use super::*;

    fn ids<const N: usize>(ids: [u64; N]) -> BTreeSet<NodeId> {
        ids.map(NodeId).into()
    }

    fn voters<const N: usize>(nodes: [u64; N]) -> BTreeSet<ReplicaId> {
        nodes.map(|node| ReplicaId::first(NodeId(node))).into()
    }

    fn placement(epoch: u64, survivor: u64) -> Placement {
        Placement {
            epoch: Epoch(epoch),
            voters: ids([1, 2, 3]),
            leader: NodeId(2),
            survivor: NodeId(survivor),
        }
    }

    /// A replica with the voters 1, 2 and 3, no leader, and a log that ends at `index`.
    fn replica(index: u64) -> ReplicaSummary {
        ReplicaSummary {
            abstains: false,
            is_partial_copy: Some(false),
            proven_count: 0,
            confirmed_patterns: None,
            epoch: Epoch(1),
            last: Some(LogPosition { term: 1, index }),
            leader: None,
            is_leader: false,
            created: LogPosition::default(),
            voters: vec![voters([1, 2, 3])],
        }
    }

    fn empty() -> ReplicaSummary {
        ReplicaSummary {
            last: None,
            voters: Vec::new(),
            ..replica(0)
        }
    }

    /// The node that restarts a group of which these replicas are left.
    fn survivor(placement: &Placement, replicas: &[(u64, ReplicaSummary)]) -> Option<u64> {
        let summaries = replicas.iter();
        let summaries = summaries.map(|(node, replica)| (NodeId(*node), replica));
        let summaries = summaries.collect();
        let survivors = find_survivors(placement, Epoch::FIRST, &summaries);
        choose_survivor(&survivors, placement, &summaries).map(|node| node.0)
    }

    #[test]
    fn most_complete_replica_survives_quorum_loss() {
        let first = placement(1, 0);
        assert_eq!(survivor(&first, &[(1, replica(5))]), Some(1));
        assert_eq!(survivor(&first, &[(1, replica(5)), (2, replica(4))]), None);
        assert_eq!(
            survivor(&first, &[(1, replica(5)), (4, replica(5)), (2, empty())]),
            Some(4),
            "2 has lost its data, and 4 has no vote"
        );
        let later_term = ReplicaSummary {
            last: Some(LogPosition { term: 2, index: 3 }),
            ..replica(0)
        };
        assert_eq!(
            survivor(&first, &[(1, replica(5)), (4, later_term)]),
            Some(4)
        );
    }

    #[test]
    fn recreated_replica_is_not_the_voter() {
        let later = ReplicaSummary {
            created: LogPosition { term: 1, index: 4 },
            ..replica(3)
        };
        let first = placement(1, 0);
        assert_eq!(survivor(&first, &[(1, replica(5)), (2, later)]), Some(1));
    }

    #[test]
    fn joint_membership_needs_both_majorities() {
        let joint = |index| ReplicaSummary {
            voters: vec![voters([1, 2, 3]), voters([2, 3, 4])],
            ..replica(index)
        };
        let first = placement(1, 0);
        let all = [(1, joint(5)), (2, joint(5))];
        assert_eq!(survivor(&first, &all), Some(2));
        let all = [(2, joint(5)), (3, joint(5))];
        assert_eq!(survivor(&first, &all), None);
    }

    #[test]
    fn leader_with_majority_is_left_alone() {
        let first = placement(1, 0);
        let follows = |leader: Option<u64>| ReplicaSummary {
            leader: leader.map(NodeId),
            ..replica(5)
        };
        assert_eq!(survivor(&first, &[(1, follows(Some(1)))]), None);
        assert_eq!(
            survivor(&first, &[(1, follows(Some(2)))]),
            None,
            "2 does not answer"
        );
        let leads = ReplicaSummary {
            is_leader: true,
            ..follows(None)
        };
        let all = [(1, leads.clone()), (6, follows(Some(1)))];
        assert_eq!(
            survivor(&first, &all),
            Some(1),
            "6 follows the leader, but is no voter"
        );
        let all = [(1, leads), (6, replica(5))];
        assert_eq!(survivor(&first, &all), Some(1), "the leader wins a tie");
    }

    #[test]
    fn chosen_survivor_is_awaited_while_alive() {
        let second = placement(2, 3);
        assert_eq!(survivor(&second, &[(1, replica(5)), (3, replica(6))]), None);
        assert_eq!(survivor(&second, &[(1, replica(5))]), Some(1));
        let all = [(1, replica(5)), (2, replica(5))];
        assert_eq!(
            survivor(&second, &all),
            Some(2),
            "their majority belongs to an old epoch"
        );
        let deposed = ReplicaSummary {
            leader: Some(NodeId(1)),
            ..replica(5)
        };
        assert_eq!(survivor(&second, &[(1, deposed)]), Some(1));
        let handed_on = ReplicaSummary {
            epoch: Epoch(2),
            ..empty()
        };
        let all = [(1, replica(5)), (3, handed_on)];
        assert_eq!(survivor(&second, &all), Some(1));
    }

    #[test]
    fn empty_shard_restarts_on_placed_voter() {
        let first = placement(1, 0);
        let empty_at = |node| (node, empty());
        assert_eq!(
            survivor(&first, &[empty_at(1), empty_at(2), empty_at(3)]),
            Some(2)
        );
        assert_eq!(survivor(&first, &[empty_at(3), empty_at(1)]), Some(1));
        assert_eq!(survivor(&first, &[empty_at(7)]), Some(7));
        assert_eq!(survivor(&first, &[]), None);
    }

    #[test]
    fn member_is_found_by_name_or_number() {
        let map = initial_map();
        assert_eq!(find_node(&map, "b"), Some(NodeId(2)));
        assert_eq!(find_node(&map, "17"), Some(NodeId(17)));
        assert_eq!(find_node(&map, "z"), None);
    }

    #[test]
    fn automatic_recovery_needs_proof_and_permission() {
        let plan = |mode, map: &ClusterMap, survivor: &ReplicaSummary| {
            let new = empty();
            let summaries = [(1, survivor), (4, &new), (5, &new)];
            let summaries = summaries.map(|(node, replica)| (NodeId(node), replica));
            plan_automatic_recovery(mode, map, ShardId(0), &summaries.into())
        };
        let follower = replica(5);
        let leader = ReplicaSummary {
            is_leader: true,
            ..replica(5)
        };
        let mut map = initial_map();
        let may_run = plan(RecoveryMode::Auto, &map, &leader);
        assert_eq!(may_run, None, "2 and 3 may still run");
        let new = empty();
        let founding = (1..).map(NodeId).zip([&follower, &new, &new]).collect();
        let of_founders = plan_automatic_recovery(RecoveryMode::Auto, &map, ShardId(0), &founding);
        assert_eq!(of_founders, None, "2 and 3 may have their replicas by now");
        let _ = map.apply(&register(20, "b", 2));
        let _ = map.apply(&register(21, "c", 3));
        let planned = Some((Epoch(2), NodeId(1)));
        assert_eq!(plan(RecoveryMode::Auto, &map, &follower), planned);
        assert_eq!(plan(RecoveryMode::AutoIfLeader, &map, &leader), planned);
        assert_eq!(plan(RecoveryMode::AutoIfLeader, &map, &follower), None);
        assert_eq!(plan(RecoveryMode::Manual, &map, &leader), None);
        assert_eq!(plan(RecoveryMode::Auto, &map, &empty()), None, "no data");
        let _ = map.apply(&MapCommand::Recover {
            shard: ShardId(0),
            epoch: Epoch(2),
            survivor: NodeId(4),
        });
        let _ = map.apply(&register(22, "b", 4));
        let summaries = [(NodeId(1), &leader), (NodeId(5), &new), (NodeId(6), &new)].into();
        let falls_back =
            |mode| plan_automatic_recovery(mode, &map, ShardId(0), &summaries).is_some();
        assert!(falls_back(RecoveryMode::Auto) && !falls_back(RecoveryMode::AutoIfLeader));
    }

    #[test]
    fn replicas_that_appear_between_two_rounds_are_not_steady() {
        let is_steady_after = |earlier: [ReplicaSummary; 2]| {
            let later = [replica(6), replica(6)];
            let [earlier, later] =
                [&earlier, &later].map(|round| (1..).map(NodeId).zip(round).collect());
            is_steady([&earlier, &later])
        };
        assert!(is_steady_after([replica(5), replica(6)]));
        assert!(!is_steady_after([empty(), replica(6)]));
        let of_others = ReplicaSummary {
            voters: vec![voters([1, 4, 5])],
            ..replica(5)
        };
        assert!(!is_steady_after([of_others, replica(6)]));
    }

    #[test]
    fn abstaining_majority_recovers_once_all_answer() {
        let plan = |replicas: &[&ReplicaSummary]| {
            let summaries = (1..).map(NodeId).zip(replicas.iter().copied()).collect();
            plan_automatic_recovery(RecoveryMode::Manual, &initial_map(), ShardId(0), &summaries)
        };
        let (voter, crashed) = (
            replica(9),
            ReplicaSummary {
                abstains: true,
                ..replica(5)
            },
        );
        let leader = ReplicaSummary {
            is_leader: true,
            ..replica(9)
        };
        assert_eq!(
            plan(&[&crashed, &voter, &crashed]),
            Some((Epoch(2), NodeId(2)))
        );
        assert_eq!(plan(&[&crashed, &voter]), None, "3 may hold more");
        assert_eq!(plan(&[&crashed, &voter, &voter]), None, "they can elect");
        assert_eq!(plan(&[&crashed, &leader, &crashed]), None, "they catch up");
    }

    #[test]
    fn unaccounted_member_blocks_recovery() {
        let mut map = initial_map();
        let survivor = replica(5);
        let summaries = BTreeMap::from([(NodeId(1), &survivor)]);
        let missing = |map: &ClusterMap, survivors: &Survivors<'_>, dead: &BTreeSet<NodeId>| {
            find_unaccounted(survivors, map, &summaries, dead).map(|node| node.0)
        };
        let most_complete = Survivors::MostComplete(NodeId(1), &survivor);
        assert_eq!(missing(&map, &most_complete, &ids([])), Some(2));
        assert_eq!(missing(&map, &most_complete, &ids([2])), Some(3));
        assert_eq!(missing(&map, &most_complete, &ids([2, 3])), None);
        // Node 4 has joined later than the last membership that node 1 knows.
        let mut grown = map.clone();
        let _ = grown.apply(&register(22, "d", 0));
        assert_eq!(missing(&grown, &most_complete, &ids([2, 3])), Some(4));
        // A removed node may still run.
        let _ = grown.apply(&MapCommand::Remove { node: NodeId(2) });
        assert_eq!(missing(&grown, &most_complete, &ids([3, 4])), Some(2));
        assert_eq!(missing(&grown, &Survivors::NoData, &ids([3, 4])), Some(2));
        assert_eq!(missing(&map, &Survivors::NoData, &ids([2])), Some(3));
        // Other nodes take the names of 2 and 3.
        let _ = map.apply(&register(20, "b", 2));
        assert_eq!(missing(&map, &most_complete, &ids([4])), Some(3));
        let _ = map.apply(&register(21, "c", 3));
        assert_eq!(missing(&map, &most_complete, &ids([4, 5])), None);
        assert_eq!(missing(&map, &most_complete, &ids([4])), Some(5));
        assert_eq!(missing(&map, &Survivors::NoData, &ids([4, 5])), None);
        assert_eq!(missing(&map, &Survivors::Sufficient, &ids([])), None);
    }

    #[test]
    fn half_of_the_voters_is_no_majority() {
        let of_four = ReplicaSummary {
            voters: vec![voters([1, 2, 3, 4])],
            ..replica(5)
        };
        let all = [1, 2, 3].map(|node| (node, of_four.clone()));
        assert_eq!(survivor(&placement(1, 0), &all[..2]), Some(2));
        assert_eq!(survivor(&placement(1, 0), &all), None);
    }

    #[test]
    fn later_epoch_outranks_a_longer_log() {
        let later = ReplicaSummary {
            epoch: Epoch(3),
            ..replica(5)
        };
        let all = [(1, later.clone()), (2, replica(9))];
        assert_eq!(survivor(&placement(1, 0), &all), Some(1));

        let survivors = Survivors::MostComplete(NodeId(1), &later);
        let next = |in_map| next_epoch(&survivors, &placement(in_map, 0));
        assert_eq!([1, 5].map(next), [Epoch(4), Epoch(6)]);
    }

    #[test]
    fn longer_log_outranks_a_former_leader() {
        let former = ReplicaSummary {
            is_leader: true,
            ..replica(4)
        };
        let all = [(4, replica(5)), (5, former)];
        assert_eq!(survivor(&placement(1, 0), &all), Some(4));
    }

    #[test]
    fn voter_that_the_map_has_forgotten_blocks_recovery() {
        let survivor = ReplicaSummary {
            voters: vec![voters([1, 2, 3]), voters([1, 2, 9])],
            ..replica(5)
        };
        let summaries = BTreeMap::from([(NodeId(1), &survivor)]);
        let survivors = Survivors::MostComplete(NodeId(1), &survivor);
        let missing = find_unaccounted(&survivors, &initial_map(), &summaries, &ids([2, 3]));
        assert_eq!(missing, Some(NodeId(9)));
    }

    #[test]
    fn only_an_inherited_child_continues_from_a_replica_of_before_the_recovery() {
        let earlier = ReplicaSummary {
            is_partial_copy: Some(false),
            proven_count: 0,
            confirmed_patterns: None,
            epoch: Epoch(3),
            last: Some(LogPosition::default()),
            leader: None,
            is_leader: false,
            created: LogPosition::default(),
            voters: Vec::new(),
            abstains: false,
        };
        let has_data = |epoch: Epoch| {
            let placement = Placement {
                epoch,
                voters: BTreeSet::new(),
                leader: NodeId::NONE,
                survivor: NodeId::NONE,
            };
            find_survivors(&placement, epoch.origin(), &[(NodeId(1), &earlier)].into())
                != Survivors::NoData
        };
        for members_epoch in [Epoch(2), Epoch(3)] {
            let inherited = Epoch::inherited_in(members_epoch);
            assert!(has_data(inherited) && has_data(inherited.next()));
            let founded = Epoch::founding_in(members_epoch);
            assert!(!has_data(founded) && !has_data(founded.next()));
        }
        assert!(has_data(Epoch(2_000)), "an often recovered shard");
    }
}
