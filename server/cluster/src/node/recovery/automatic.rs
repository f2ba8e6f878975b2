//! Recovery of shards without an operator, by a command of the cluster map.
//!
//! Only the map can then prove that the missing voters are dead: other nodes have taken their names. A shard also loses
//! its quorum if most voters crash under a lazy `--fsync`, and abstain. It is then recovered in every mode, once all nodes
//! answer: no missing replica can hold more.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use trandb_engine::ShardId;

use super::undone_shards::is_undecided;
use crate::{
    cluster_map::{ClusterMap, MapCommand, MapReply, SurvivorLog},
    group::ReplicaId,
    ids::{GroupId, NodeId},
    node::{
        config::RecoveryMode, context::Context, health::summaries::Holdings, names::group_list,
        requests::router::Router,
    },
    recovery::quorum_loss::{
        Summaries, find_unaccounted, has_lost_quorum, has_majority, most_complete,
    },
};

/// Time between two checks for shards that lost their quorum.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Context {
    /// Recovers shards without an operator, if this node leads the members group and the mode allows it.
    pub(in crate::node) async fn recover_automatically(self: Arc<Self>, router: Router) {
        let may_abstain = self.groups.members_group().store().is_some();
        while self.lifecycle.next_round(POLL_INTERVAL).await {
            let may_recover = self.config.recovery != RecoveryMode::Manual || may_abstain;
            if may_recover && !self.groups.is_paused() && self.groups.members_group().is_leader() {
                self.recover_shards(&router).await;
            }
        }
    }

    async fn recover_shards(&self, router: &Router) {
        let (groups, mut recovered) = (&self.groups, Vec::new());
        let holdings = Holdings::collect(groups, &self.peers).await;
        for (shard, _) in groups.shards() {
            let summaries = holdings.of_group(GroupId::of_shard(shard));
            let planned = groups.map(|map| plan(self.config.recovery, map, shard, &summaries));
            let Some((survivor, log)) = planned else {
                continue;
            };
            if summaries[&survivor].is_partial && !is_undecided(groups, router, shard).await {
                continue;
            }
            // After an error the next round tries again.
            let recover = groups.propose_map_change(MapCommand::RecoverFrom(shard, survivor, log));
            if matches!(recover.await, Ok(MapReply::Recovered)) {
                recovered.push(GroupId::of_shard(shard));
            }
        }
        if !recovered.is_empty() {
            tracing::error!(
                groups = group_list(recovered),
                "a group has lost its majority: recovering it automatically"
            );
        }
    }
}

/// Returns the survivor with which `mode` allows to recover a shard, and its log. No shard starts empty, and none gains or
/// loses a split.
fn plan(
    mode: RecoveryMode,
    map: &ClusterMap,
    shard: ShardId,
    summaries: &Summaries,
) -> Option<(NodeId, SurvivorLog)> {
    let placement = map.recoverable_placement(shard)?;
    let (survivor, latest) = most_complete(summaries)?;
    let is_led = summaries.iter().any(|(node, replica)| {
        let is_credible = |leader| leader == *node || !summaries.contains_key(&leader);
        replica.epoch >= placement.epoch && replica.leader.is_some_and(is_credible)
    });
    let is_usable = (map.shard_origin(shard)..=placement.epoch).contains(&latest.epoch);
    if is_led || !is_usable || !has_lost_quorum(placement, summaries) {
        return None;
    }
    let current = || summaries.values().filter(|it| it.epoch == latest.epoch);
    // A leader that is left could end the abstentions.
    let is_blocked_by_abstentions = has_majority(latest, summaries, |_| true)
        && current().any(|replica| replica.abstains)
        && !current().any(|replica| replica.is_leader);
    // A voter that answers without a replica is not lost: it may have received one since.
    let answers = |voter: &&ReplicaId| summaries.contains_key(&voter.node);
    let are_voters_gone =
        (latest.voters.iter()).any(|it| 2 * it.iter().filter(answers).count() <= it.len());
    let is_splitting =
        map.next_child().is_some() && map.layout().next_split().parent.shard == shard;
    let is_allowed = match mode {
        _ if is_blocked_by_abstentions && latest.epoch == placement.epoch => true,
        _ if is_splitting || latest.proven_count > map.shard_count().get() => false,
        _ if latest.epoch < placement.epoch => mode == RecoveryMode::Auto,
        RecoveryMode::Manual => false,
        RecoveryMode::AutoIfLeader => are_voters_gone && latest.is_leader,
        RecoveryMode::Auto => are_voters_gone,
    };
    let log = SurvivorLog {
        epoch: latest.epoch,
        last: latest.last?,
        continued_in: placement
            .epoch
            .next()
            .max(map.earliest_recovery_epoch(shard)),
    };
    let unaccounted = find_unaccounted(map, summaries, &BTreeSet::new());
    (is_allowed && unaccounted.is_none()).then_some((survivor, log))
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU16;

    use super::*;
    use crate::{
        cluster_map::tests::{initial_map, register},
        group::StateMachine as _,
        ids::Epoch,
        recovery::{
            ReplicaSummary,
            quorum_loss::tests::{changed, empty, replica, summaries},
        },
    };

    fn survivor(
        mode: RecoveryMode,
        map: &ClusterMap,
        replicas: &[(u64, ReplicaSummary)],
    ) -> Option<u64> {
        plan(mode, map, ShardId(0), &summaries(replicas)).map(|(node, _)| node.0)
    }

    #[test]
    fn recovery_needs_proof_and_permission() {
        use RecoveryMode::{Auto, AutoIfLeader, Manual};
        let recovers = |mode, map: &ClusterMap, left: &ReplicaSummary| {
            survivor(mode, map, &[(1, left.clone()), (4, empty()), (5, empty())]) == Some(1)
        };
        let (follower, leader) = (replica(5), changed(replica(5), |it| it.is_leader = true));
        let mut map = initial_map();
        assert!(!recovers(Auto, &map, &leader), "2 and 3 may still run");
        let founding = [(1, replica(5)), (2, empty()), (3, empty())];
        assert_eq!(
            survivor(Auto, &map, &founding),
            None,
            "2 and 3 may have their replicas by now"
        );
        let _ = map.apply(&register(20, "b", 2));
        let _ = map.apply(&register(21, "c", 3));
        assert!(recovers(Auto, &map, &follower) && recovers(AutoIfLeader, &map, &leader));
        assert!(!recovers(AutoIfLeader, &map, &follower) && !recovers(Manual, &map, &leader));
        assert!(!recovers(Auto, &map, &empty()), "no data");
        let led = changed(replica(5), |it| it.leader = Some(NodeId(2)));
        assert!(!recovers(Auto, &map, &led), "it still hears a leader");
        let split = changed(replica(5), |it| it.proven_count = 3);
        assert!(!recovers(Auto, &map, &split), "the map lacks its split");

        let mut splitting = map.clone();
        let _ = splitting.apply(&MapCommand::Reshard(NonZeroU16::new(4).unwrap()));
        assert!(
            !recovers(Auto, &splitting, &leader),
            "it may lack a decision"
        );

        let (shard, epoch, survivor) = (ShardId(0), Epoch(2), NodeId(4));
        let _ = map.apply(&MapCommand::Recover {
            shard,
            epoch,
            survivor,
        });
        let _ = map.apply(&register(22, "b", 4));
        let left = [(1, leader), (5, empty()), (6, empty())];
        let falls_back = |mode| self::survivor(mode, &map, &left).is_some();
        assert!(falls_back(Auto) && !falls_back(AutoIfLeader));
    }

    #[test]
    fn abstaining_majority_recovers_once_all_answer() {
        let plan = |replicas: &[&ReplicaSummary]| {
            let replicas: Vec<_> = (1..).zip(replicas.iter().copied().cloned()).collect();
            survivor(RecoveryMode::Manual, &initial_map(), &replicas)
        };
        let (voter, crashed) = (&replica(9), &changed(replica(5), |it| it.abstains = true));
        let leader = &changed(replica(9), |it| it.is_leader = true);
        assert_eq!(plan(&[crashed, voter, crashed]), Some(2));
        assert_eq!(plan(&[crashed, voter]), None, "3 may hold more");
        assert_eq!(plan(&[crashed, voter, voter]), None, "they can elect");
        assert_eq!(plan(&[crashed, leader, crashed]), None, "they catch up");
    }
}
