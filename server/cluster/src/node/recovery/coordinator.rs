//! An operator's recovery, at the node that has received the command.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use trandb_database::cluster_admin::AdminError;
use trandb_engine::ShardId;

use super::neighbors::{Neighbor, ask};
use crate::{
    cluster_map::{ClusterMap, Side, WholeMap},
    ids::{ClusterId, GroupId, NodeId},
    node::{context::Context, health::summaries::Holdings},
    recovery::{Plan, RecoveredGroup, RecoveryRequest, Report},
};

/// Time between two checks for the leaders of the successor.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Time in which a frozen node handles the last messages of its old cluster.
const IN_FLIGHT_ALLOWANCE: Duration = Duration::from_millis(200);

/// The nodes that answer: the address of each, and their reports.
type Answers = (BTreeMap<NodeId, String>, BTreeMap<NodeId, Report>);

impl Context {
    /// Plans a recovery, and changes nothing. Returns `None` if none is needed.
    pub(in crate::node) async fn plan_recovery(
        self: &Arc<Self>,
        dead: &[String],
        may_start_empty: &[ShardId],
    ) -> Result<Option<Plan>, AdminError> {
        let (_, reports) = self.find_nodes().await?;
        Plan::new(&reports, dead, may_start_empty, ClusterId::NONE)
    }

    /// Founds the successor, if a recovery is needed. Returns once all its groups have leaders.
    pub(in crate::node) async fn recover(
        self: Arc<Self>,
        dead: Vec<String>,
        may_start_empty: Vec<ShardId>,
        deadline: Instant,
    ) -> Result<Vec<RecoveredGroup>, AdminError> {
        let cluster = self.groups.me().cluster;
        let successor = cluster.database() << 64 | (self.config.random)() & u128::from(u64::MAX);
        let plan = |reports| Plan::new(&reports, &dead, &may_start_empty, ClusterId(successor));
        let (mut nodes, reports) = self.find_nodes().await?;
        if plan(reports)?.is_none() {
            return Ok(Vec::new());
        }
        let is_frozen = |it: &Report| it.is_frozen && it.map.0.cluster() == cluster;
        let freeze = |node| RecoveryRequest::Freeze(cluster, node);
        self.ask_all(&nodes, freeze, is_frozen).await?;
        sleep(IN_FLIGHT_ALLOWANCE).await;
        let reports = self.ask_all(&nodes, |_| RecoveryRequest::Report, is_frozen);
        // A refusal would claim that nothing has changed. The next command gets it.
        let plan = plan(reports.await?).ok().flatten();
        let plan = plan.ok_or(AdminError::Interrupted)?;

        // The survivor of the members group adopts first, so that only one of two concurrent commands goes on.
        let adopt = |_| RecoveryRequest::Adopt(WholeMap(Box::new(plan.map.clone())));
        let has_adopted = |it: &Report| it.map.0.cluster() == plan.map.cluster();
        let first = nodes.remove_entry(&plan.map.members_placement().survivor);
        (self.ask_all(&first.into_iter().collect(), adopt, has_adopted)).await?;
        self.ask_all(&nodes, adopt, has_adopted).await?;
        while !self.has_leaders(&plan.map).await {
            if Instant::now() >= deadline {
                return Err(AdminError::Unknown);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(plan.groups)
    }

    /// Finds all nodes of this side that answer. Each report may name further addresses.
    async fn find_nodes(self: &Arc<Self>) -> Result<Answers, AdminError> {
        let own = self.take_recovery_step(RecoveryRequest::Report).await;
        let (map, addr) = (own.map.0.clone(), own.info.peer_addr.clone());
        let mut asked = BTreeSet::from([addr.clone()]);
        let mut nodes = BTreeMap::from([(own.node, addr)]);
        let mut reports = BTreeMap::from([(own.node, own)]);
        loop {
            let named = reports.values().flat_map(|it| it.peers.clone());
            let new: Vec<_> = named.filter(|addr| asked.insert(addr.clone())).collect();
            if new.is_empty() {
                return Ok((nodes, reports));
            }
            for neighbor in Neighbor::find_all(&self.client, new).await {
                match (neighbor.side(&map), neighbor.report) {
                    (Some(Side::Own), None) => {
                        return Err(AdminError::EarlierRelease(neighbor.name));
                    }
                    (Some(Side::Own), Some(report)) => {
                        nodes.entry(report.node).or_insert(neighbor.addr);
                        reports.entry(report.node).or_insert(report);
                    }
                    (Some(Side::Successor), _) => return Err(AdminError::NotMember),
                    _ => {}
                }
            }
        }
    }

    /// Sends each of `nodes` its `request`. Fails unless all reports show that the step `is_done`.
    async fn ask_all(
        self: &Arc<Self>,
        nodes: &BTreeMap<NodeId, String>,
        request: impl Fn(NodeId) -> RecoveryRequest,
        is_done: impl Fn(&Report) -> bool,
    ) -> Result<BTreeMap<NodeId, Report>, AdminError> {
        let calls = nodes.iter().map(|(&node, addr)| {
            let request = request(node);
            async move {
                if node == self.groups.node {
                    return Some(self.take_recovery_step(request).await);
                }
                let report = ask(&self.client, addr, request).await.ok();
                report.filter(|it| it.node == node)
            }
        });
        let reports = join_all(calls).await.into_iter();
        let reports = reports.map(|report| report.filter(&is_done).map(|it| (it.node, it)));
        reports
            .collect::<Option<_>>()
            .ok_or(AdminError::Interrupted)
    }

    /// Whether this node serves, and each group of `map` has a leader in its epoch.
    async fn has_leaders(&self, map: &ClusterMap) -> bool {
        let holdings = Holdings::collect(&self.groups, &self.peers).await;
        let is_led = |group, epoch| {
            holdings
                .leader(group)
                .is_some_and(|(_, it)| it.epoch >= epoch)
        };
        let mut shards = map.layout().shards();
        !self.groups.is_paused()
            && is_led(GroupId::MEMBERS, map.members_placement().epoch)
            && shards.all(|shard| is_led(GroupId::of_shard(shard), map.shard_epoch(shard)))
    }
}
