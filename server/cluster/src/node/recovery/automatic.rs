//! Recovery of shards without an operator.

use std::{sync::Arc, time::Duration};

use super::{
    quorum_loss::plan_automatic_recovery,
    summaries::{collect_summaries, is_outdated, summaries_of_group},
};
use crate::{
    cluster_map::{ClusterMap, MapCommand, MapReply, SurvivorLog},
    ids::GroupId,
    node::{
        Router, config::RecoveryMode, lifecycle::Lifecycle, names::group_list,
        replicas::groups::Groups, resharding::is_undecided,
    },
    peer::Peers,
};

/// Time between two checks for shards that lost their quorum.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Recovers shards without an operator, if this node leads the members group and the mode allows it.
pub(in crate::node) struct AutomaticRecovery {
    pub(in crate::node) groups: Arc<Groups>,
    pub(in crate::node) peers: Arc<Peers>,
    pub(in crate::node) lifecycle: Arc<Lifecycle>,
    pub(in crate::node) router: Router,
    pub(in crate::node) mode: RecoveryMode,
}

impl AutomaticRecovery {
    pub(in crate::node) async fn run(self) {
        let may_abstain = self.groups.members_group().store().is_some();
        while self.lifecycle.next_round(POLL_INTERVAL).await {
            let may_recover = self.mode != RecoveryMode::Manual
                || may_abstain
                || self.groups.map(ClusterMap::has_inherited_child);
            if may_recover && self.groups.members_group().is_leader() {
                self.recover_shards().await;
            }
        }
    }

    async fn recover_shards(&self) {
        let summaries = collect_summaries(&self.groups, &self.peers).await;
        if is_outdated(&self.groups, &summaries) {
            return;
        }
        let mut recovered = Vec::new();
        for (shard, _) in self.groups.shards() {
            let summaries = summaries_of_group(&summaries, GroupId::of_shard(shard));
            let planned = self
                .groups
                .map(|map| plan_automatic_recovery(self.mode, map, shard, &summaries));
            let Some((epoch, survivor)) = planned else {
                continue;
            };
            let is_partial = summaries.get(&survivor).is_some_and(|it| it.is_partial());
            if is_partial && !is_undecided(&self.groups, &self.router, shard).await {
                continue;
            }
            if self
                .groups
                .map(|map| summaries[&survivor].has_undone_split(map, shard))
                && self
                    .groups
                    .propose_map_change(MapCommand::Unsettle)
                    .await
                    .is_err()
            {
                continue;
            }
            let recover = self.groups.map(|map| {
                let log = SurvivorLog {
                    epoch: summaries[&survivor].epoch,
                    last: summaries[&survivor].last.unwrap_or_default(),
                    continued_in: epoch.max(map.earliest_recovery_epoch(shard)),
                };
                map.recovery_command(shard, survivor, log)
            });
            // After an error the next round tries again.
            if matches!(
                self.groups.propose_map_change(recover).await,
                Ok(MapReply::Recovered)
            ) {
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
