//! What a node does when it finds another [side](Side) of its database, at a seed or at an address of its map.
//!
//! | it finds | at its start | while it runs |
//! |---|---|---|
//! | a successor that has admitted it | starts frozen | adopts the successor's map |
//! | any other successor | yields, unless that may be a copy and its own cluster runs | the same |
//! | its ancestor, serving clients | exits, unless its own cluster serves too | reports it |
//! | a sibling | starts | reports it |
//!
//! A node that *yields* restarts, sets its files aside, and joins the successor empty. If the successor has removed its
//! name or given the name to another node, it exits and keeps its files.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;

use crate::{
    bootstrap::{BootstrapRequest, BootstrapResponse},
    cluster_map::{ClusterMap, NodeInfo, Side, WholeMap},
    ids::{ClusterId, NodeId},
    limits::PEER_REQUEST_TIMEOUT,
    node::{
        context::Context,
        disk::AddressHistory,
        lifecycle::{ExitReason, Lifecycle},
        membership::{join::Joiner, relocation::has_moved_on},
        messages::bootstrap_client::{BootstrapClient, send_over},
    },
    recovery::{RecoveryRequest, Report},
    transport::{Refusal, TransportError},
};

/// Time between two looks at the addresses that answer no probes.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// A member of any cluster.
pub(super) struct Neighbor {
    pub(super) addr: String,
    pub(super) name: String,
    cluster: ClusterId,
    /// Its id and its map. A node of an earlier release tells them only within its cluster.
    map: Option<(NodeId, ClusterMap)>,
    /// `None` if it is starting, or runs an earlier release.
    pub(super) report: Option<Report>,
    is_earlier_release: bool,
}

/// Sends a step of a recovery to the node at `addr`.
pub(super) async fn ask(
    client: &BootstrapClient,
    addr: &str,
    request: RecoveryRequest,
) -> Result<Report, TransportError> {
    // A step may sync a file twice.
    let (request, time) = (
        BootstrapRequest::Recovery(request),
        3 * PEER_REQUEST_TIMEOUT,
    );
    match send_over(&client.anonymous, addr, &request, time).await? {
        BootstrapResponse::Report(report) => Ok(*report),
        _ => Err(TransportError::Failed),
    }
}

impl Neighbor {
    pub(super) async fn find_all(client: &BootstrapClient, addresses: Vec<String>) -> Vec<Self> {
        let found = join_all(addresses.into_iter().map(|addr| Self::find(client, addr)));
        found.await.into_iter().flatten().collect()
    }

    async fn find(client: &BootstrapClient, addr: String) -> Option<Self> {
        let request = client.discover_request(&client.info.name);
        let response = send_over(&client.anonymous, &addr, &request, PEER_REQUEST_TIMEOUT).await;
        let Ok(BootstrapResponse::Member { name, cluster, .. }) = response else {
            return None;
        };
        let report = ask(client, &addr, RecoveryRequest::Report).await;
        let is_earlier_release = report == Err(Refusal::Malformed.into());
        let mut map = report.as_ref().ok().map(|it| (it.node, *it.map.0.clone()));
        if is_earlier_release {
            map = client.fetch_map(addr.clone()).await;
        }
        let report = report.ok();
        Some(Self {
            addr,
            name,
            cluster,
            map,
            report,
            is_earlier_release,
        })
    }

    /// Its side of the `own` cluster; `None` if it has the same database, and is starting.
    pub(super) fn side(&self, own: &ClusterMap) -> Option<Side> {
        match &self.map {
            Some((_, map)) => Some(own.side_of(map)),
            None if self.cluster.database() != own.cluster().database() => Some(Side::Foreign),
            None if !self.is_earlier_release => None,
            None if self.cluster == own.cluster() => Some(Side::Own),
            None => Some(Side::Sibling),
        }
    }

    fn is_serving(&self) -> bool {
        self.report.as_ref().is_some_and(|it| it.is_serving)
    }

    /// Whether it runs at its address in the `own` map. A copy runs at another one.
    fn is_in_place(&self, own: &ClusterMap) -> bool {
        let listed = self.map.as_ref().and_then(|(node, _)| own.info(*node));
        listed.is_some_and(|it| it.peer_addr == self.addr)
    }

    /// Its map, if it belongs to a successor of the `own` cluster.
    fn as_successor(&self, own: &ClusterMap) -> Option<&ClusterMap> {
        let (_, map) = self.map.as_ref()?;
        (own.side_of(map) == Side::Successor).then_some(map)
    }
}

/// The exit of the old node `node`, once it meets the `successor`.
fn exit_of_old_node(successor: &ClusterMap, node: NodeId, info: &NodeInfo) -> ExitReason {
    match successor.members().get(&info.name) {
        // The survivors have missed that it had joined.
        None if successor.name_owner(&info.name).is_none() => ExitReason::Rejoin,
        None => ExitReason::Removed,
        Some(owner) if successor.is_old(owner.node) => ExitReason::Rejoin,
        Some(owner) if owner.node > node => ExitReason::Superseded(owner.node),
        Some(owner) if owner.info.peer_addr == info.peer_addr => ExitReason::Rejoin,
        Some(_) => ExitReason::MovedOn,
    }
}

/// Ends the old node `me`, which has met the `successor` at `addr`.
fn yield_to(
    (addr, successor): (&str, &ClusterMap),
    me: NodeId,
    client: &BootstrapClient,
    lifecycle: &Lifecycle,
) -> ExitReason {
    tracing::warn!(
        at = addr,
        "the cluster was recovered apart from this node, whose data no longer counts"
    );
    let reason = exit_of_old_node(successor, me, &client.info);
    let barred = successor.barred_nodes();
    let others = (successor.addresses()).filter(|to| !barred.contains(&to.node));
    let seeds: Vec<_> = others.map(|to| to.addr).chain([addr.to_owned()]).collect();
    let seeds = lifecycle.successor.get_or_init(|| seeds.join(" "));
    match (&client.disk, reason) {
        (Some(disk), ExitReason::Rejoin) => disk.mark_as_old(seeds, successor),
        (Some(disk), ExitReason::Removed | ExitReason::Superseded(_)) => {
            disk.mark_as_evicted(successor.cluster_epoch());
        }
        _ => {}
    }
    reason
}

/// Checks that the node `me` may start from its `own` map, before it starts any replica. Returns the newest map of its side.
pub(in crate::node) async fn check_restart(
    joiner: &Joiner,
    (me, own): (NodeId, &ClusterMap),
    history: &AddressHistory,
) -> Result<Option<ClusterMap>, ExitReason> {
    let (client, seeds) = (&*joiner.client, &joiner.config.seeds);
    let neighbors = Neighbor::find_all(client, joiner.responders.clone()).await;
    let of_side = |side| (neighbors.iter()).filter(move |it| it.side(own) == Some(side));
    let is_frozen = (client.disk.as_ref()).is_some_and(|disk| disk.is_frozen(own.cluster()));
    let is_running = of_side(Side::Own).any(Neighbor::is_serving);
    let heeded = || (neighbors.iter()).filter(|it| !is_running || it.is_in_place(own));
    let successors = || heeded().filter_map(|it| Some((&*it.addr, it.as_successor(own)?)));
    if let Some(successor) = successors().next()
        && !(is_frozen && successors().any(|(_, map)| map.has_admitted(own, me)))
    {
        return Err(yield_to(successor, me, client, &joiner.lifecycle));
    }
    // Old nodes whose names are removed or taken stop nobody: they exit when they meet this node.
    let would_rejoin = |it: &Report| exit_of_old_node(own, it.node, &it.info) == ExitReason::Rejoin;
    let ancestor =
        of_side(Side::Ancestor).find(|it| it.is_serving() && it.report.iter().any(would_rejoin));
    let ancestor = ancestor.filter(|_| !is_running);
    // A single stranger among the seeds must not keep the members from starting.
    let peers = neighbors.iter().filter(|it| it.cluster == own.cluster());
    let mut strangers = of_side(Side::Foreign).filter(|it| seeds.contains(&it.addr));
    if let Some(other) = ancestor.or(strangers.nth(peers.count() + 1)) {
        let (ours, theirs) = (own.cluster(), other.cluster);
        return Err(ExitReason::OtherCluster { ours, theirs });
    }
    let maps = of_side(Side::Own).filter_map(|it| Some(it.map.clone()?.1));
    let newest = maps.max_by_key(ClusterMap::revision);
    if newest.iter().any(|map| has_moved_on(map, me, history)) {
        return Err(ExitReason::MovedOn);
    }
    // Old copies of the directories of former members could form a majority of their own.
    let is_current = |map: &&ClusterMap| map.revision() >= own.revision();
    let current = newest.iter().find(is_current);
    if let Some((disk, map)) = client.disk.as_ref().zip(current)
        && map.has_disowned(me)
    {
        disk.mark_as_evicted(map.cluster_epoch());
    }
    if client.disk.iter().any(|disk| disk.is_evicted()) {
        let eviction = newest.and_then(|map| ExitReason::of_eviction(&map, me, &client.info.name));
        return Err(eviction.unwrap_or(ExitReason::Removed));
    }
    Ok(newest)
}

impl Context {
    /// Looks at the seeds and the members that answer no probes or lag, until the node stops.
    pub(in crate::node) async fn watch_neighbors(self: Arc<Self>) {
        let groups = &self.groups;
        while self.lifecycle.next_round(ROUND_INTERVAL).await && !self.lifecycle.must_exit() {
            let nodes = groups.other_nodes().into_iter();
            let (up, silent): (Vec<_>, Vec<_>) = nodes
                .filter_map(|to| groups.addresses.locate(&to))
                .partition(|to| self.peer_health.borrow().reports.contains_key(&to.node));
            let listed = silent.into_iter().map(|to| to.addr);
            let mut addresses: BTreeSet<_> = listed.chain(self.config.seeds.clone()).collect();
            addresses
                .retain(|it| *it != groups.info.peer_addr && up.iter().all(|to| to.addr != *it));
            // A node that has frozen for a recovery answers probes, and only lags.
            let lagging = up.iter().filter(|to| self.is_lagging(to.node));
            addresses.extend(lagging.map(|to| to.addr.clone()));
            let neighbors = Neighbor::find_all(&self.client, Vec::from_iter(addresses)).await;
            let has_majority = 2 * (up.len() + 1) > groups.map(|map| map.members().len());
            let others = self.meet(&neighbors, has_majority).await;
            if !others.is_empty() && others != *self.health.other_sides.borrow() {
                tracing::warn!(
                    nodes = others.join(", "),
                    "there are two clusters: these nodes were recovered apart from this one"
                );
            }
            self.health.other_sides.send_replace(others);
            let reports = neighbors.iter().filter_map(|it| it.report.as_ref());
            let frozen =
                reports.filter(|it| it.is_frozen && it.map.0.cluster() == groups.me().cluster);
            self.health
                .frozen
                .send_replace(frozen.map(|it| it.node).collect());
        }
    }

    fn is_lagging(&self, node: NodeId) -> bool {
        let (peers, own) = (self.peer_health.borrow(), self.health.lagging.borrow());
        let mut reports = peers.reports.values();
        own.contains_key(&node) || reports.any(|it| it.obstacles.lagging.contains_key(&node))
    }

    /// Adopts or yields to a successor among `neighbors`. Otherwise returns the nodes of other sides that are to be
    /// reported.
    async fn meet(self: &Arc<Self>, neighbors: &[Neighbor], has_majority: bool) -> Vec<String> {
        let own = self.groups.map(Clone::clone);
        let successors = || (neighbors.iter()).filter_map(|it| Some((it, it.as_successor(&own)?)));
        if let Some((_, map)) = successors().find(|(_, map)| self.is_admitted_by(map)) {
            let adopt = RecoveryRequest::Adopt(WholeMap(Box::new(map.clone())));
            self.take_recovery_step(adopt).await;
            return Vec::new();
        }
        let is_heeded = |it: &Neighbor| !has_majority || it.is_in_place(&own);
        if let Some((it, map)) = successors().find(|(it, _)| is_heeded(it)) {
            self.leave_cluster();
            let (successor, me) = ((&*it.addr, map), self.groups.node);
            let reason = yield_to(successor, me, &self.client, &self.lifecycle);
            self.lifecycle.request_exit(reason);
            return Vec::new();
        }
        let others = neighbors.iter().filter(|it| match it.side(&own) {
            Some(Side::Successor | Side::Sibling) => true,
            Some(Side::Ancestor) => it.is_serving(),
            _ => false,
        });
        others
            .map(|it| format!("{} at {}", it.name, it.addr))
            .collect()
    }
}
