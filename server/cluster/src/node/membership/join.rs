//! Joining: finds the cluster of this node, or bootstraps one with other nodes.
//!
//! The [`Bootstrapper`](crate::bootstrap::Bootstrapper) decides. This module sends its requests.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use trandb_database::clock::Clock;

use super::{join_progress, upgrade};
use crate::{
    bootstrap::{
        BootstrapPlan, BootstrapRequest, BootstrapResponse, Bootstrapper, IncarnationId, NextStep,
        Responses,
    },
    cluster_map::{ClusterMap, Registration},
    ids::NodeId,
    limits::REGISTER_ATTEMPTS_MAX,
    node::{
        config::Config,
        lifecycle::{ExitReason, Lifecycle},
        messages::bootstrap_client::{BootstrapClient, member_health},
    },
    peer::MemberId,
    timeline::TimelineId,
};

/// Time between two rounds of requests.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// Time between two log lines that say what a node without a cluster waits for.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Time before the first of these log lines.
const LOG_DELAY: Duration = Duration::from_secs(5);

/// Finds the cluster of this node, or bootstraps one.
pub(crate) struct Joiner {
    pub(crate) config: Config,
    pub(crate) client: Arc<BootstrapClient>,
    pub(crate) clock: Clock,
    pub(crate) lifecycle: Arc<Lifecycle>,
    /// The peer addresses in the cluster map of the data directory. They are asked beside the seeds.
    pub(crate) stored_peers: Vec<String>,
    /// The newest cluster map so far. A data directory's map has all changes in its log.
    pub(crate) map: Option<ClusterMap>,
    /// After a restart with data: one address of each member of any cluster that has responded.
    pub(crate) responders: Vec<String>,
}

impl Joiner {
    /// Runs until this node is a member. Returns the cluster's plan and the node's id, or `None` if the node stops before.
    pub(crate) async fn run(&mut self) -> Option<(BootstrapPlan, NodeId)> {
        let commitment = self.client.bootstrapper().commitment();
        if let Some((node, plan)) = commitment.and_then(|it| Some((it.node?, it.plan))) {
            let checked = self.check_peers(&plan).await;
            checked.map_err(|it| self.lifecycle.request_exit(it)).ok()?;
            return Some((plan, node));
        }
        let mut next_log = Instant::now() + LOG_DELAY;
        while !self.lifecycle.is_stopping() {
            let (round, responses) = self.begin_round().await;
            if Instant::now() >= next_log {
                join_progress::log(&self.client, self.config.bootstrap_expect, &responses).await;
                next_log = Instant::now() + LOG_INTERVAL;
            }
            let mut next = self.end_round(round, &responses);
            if let NextStep::Propose { plan, to } = next {
                next = self.propose_plan(plan, to).await;
            }
            if let NextStep::Join { addr, predecessor } = next {
                next = self.register(addr, predecessor).await;
            }
            if let NextStep::Member { plan, node } = next {
                return Some((plan, node));
            }
            sleep(ROUND_INTERVAL).await;
        }
        None
    }

    /// Checks the releases of the peers of a member that has restarted with its data, and fetches the time. No seed has
    /// to respond: all of them may be starting.
    async fn check_peers(&mut self, plan: &BootstrapPlan) -> Result<(), ExitReason> {
        let version = (self.map.as_ref()).map_or(plan.config.protocol, ClusterMap::protocol);
        let (_, responses) = self.begin_round().await;
        let mut seen = BTreeSet::from([(plan.cluster, self.client.bootstrapper().incarnation())]);
        for (addr, response) in responses {
            if let Some(BootstrapResponse::Member {
                incarnation,
                cluster,
                health,
                ..
            }) = response
            {
                if cluster == plan.cluster {
                    upgrade::check_member(version, &health)?;
                    self.clock.advance_to(health.time);
                }
                let is_new = seen.insert((cluster, incarnation));
                self.responders.extend(is_new.then_some(addr));
            }
        }
        Ok(())
    }

    fn new_incarnation(&self) -> IncarnationId {
        IncarnationId((self.config.random)())
    }

    /// Sends the requests of a round to all seeds. Returns the number of the round and the
    /// responses.
    async fn begin_round(&self) -> (u64, Responses) {
        let (round, request, others) = {
            let mut bootstrapper = self.client.bootstrapper();
            let (round, request) = bootstrapper.begin_round();
            (round, request, bootstrapper.plan_addresses())
        };
        let known = self.config.seeds.iter().chain(&self.stored_peers);
        let addresses: BTreeSet<String> = known.cloned().chain(others).collect();
        let sent = addresses.into_iter().map(|addr| {
            let request = &request;
            async move {
                let response = self.client.send(&addr, request).await;
                (addr, response)
            }
        });
        (round, join_all(sent).await.into_iter().collect())
    }

    fn end_round(&self, round: u64, responses: &Responses) -> NextStep {
        let fresh = self.new_incarnation();
        let next = self
            .client
            .commit(None, |node| node.end_round(round, responses, fresh));
        if let NextStep::Member { plan, .. } = &next {
            let responses = responses.values();
            let members =
                responses.filter_map(|response| member_health(plan.cluster, response.as_ref()));
            members.for_each(|member| self.clock.advance_to(member.time));
        }
        next
    }

    async fn propose_plan(
        &self,
        plan: BootstrapPlan,
        to: Vec<(String, IncarnationId)>,
    ) -> NextStep {
        let unreachable = self.client.unreachable_members(&plan.members).await;
        if !unreachable.is_empty() {
            return NextStep::Discover;
        }
        let sent = to.into_iter().map(|(addr, incarnation)| {
            let request = BootstrapRequest::Pledge {
                to: incarnation,
                plan: plan.clone(),
            };
            async move {
                let response = self.client.send(&addr, &request).await;
                (incarnation, response)
            }
        });
        let responses = join_all(sent).await;
        for (incarnation, response) in responses {
            let pledged = match response {
                Some(BootstrapResponse::Pledged) => true,
                Some(BootstrapResponse::Declined) => false,
                // The next round asks again.
                _ => continue,
            };
            let fresh = self.new_incarnation();
            let next = self.client.commit(None, |node| {
                node.handle_pledge_response(plan.cluster, incarnation, pledged, fresh)
            });
            if matches!(next, NextStep::Member { .. }) {
                return next;
            }
        }
        NextStep::Discover
    }

    async fn register(&mut self, mut addr: String, mut predecessor: NodeId) -> NextStep {
        let incarnation = self.client.bootstrapper().incarnation();
        for _ in 0..REGISTER_ATTEMPTS_MAX {
            let request = BootstrapRequest::Register(Registration {
                incarnation,
                predecessor,
                info: self.config.info.clone(),
                versions: self.config.versions(),
            });
            match self.client.send(&addr, &request).await {
                Some(BootstrapResponse::Registered { node, plan, time }) => {
                    // The plan's addresses may be those of another side. So a member never runs without a map.
                    let (identity, cluster) = (self.client.peers.identity(), plan.cluster);
                    identity.assign(MemberId { cluster, node }, TimelineId::default());
                    let fetched = self.client.fetch_map(addr).await;
                    identity.assign(MemberId::default(), TimelineId::default());
                    let Some((_, map)) = fetched else {
                        return NextStep::Discover;
                    };
                    let step =
                        |it: &mut Bootstrapper| it.handle_registered(incarnation, node, plan);
                    let next = self.client.commit(Some(&map), step);
                    if matches!(next, NextStep::Member { .. }) {
                        self.clock.advance_to(time);
                        self.map = Some(map);
                    }
                    return next;
                }
                Some(BootstrapResponse::WrongPredecessor(owner)) => predecessor = owner,
                Some(BootstrapResponse::NotLeader(leader)) => addr = leader,
                Some(BootstrapResponse::UnsupportedProtocol(version)) => {
                    self.lifecycle
                        .request_exit(ExitReason::UnsupportedProtocol(version));
                    return NextStep::Discover;
                }
                // A node that waited would take the name at the owner's next restart.
                Some(BootstrapResponse::NameInUse) => {
                    self.lifecycle.request_exit(ExitReason::NameInUse);
                    return NextStep::Discover;
                }
                response => {
                    self.log_refusal(response.as_ref());
                    return NextStep::Discover;
                }
            }
        }
        NextStep::Discover
    }

    /// Logs why the cluster does not register this node, if an operator can change that.
    fn log_refusal(&self, response: Option<&BootstrapResponse>) {
        match response {
            Some(BootstrapResponse::Full) => tracing::warn!(
                "the cluster has the maximum number of members: see `trandb cluster remove`"
            ),
            Some(BootstrapResponse::Invalid) => {
                tracing::warn!("the cluster refuses this node's name or addresses");
            }
            Some(BootstrapResponse::Unreachable) => tracing::warn!(
                at = self.config.info.peer_addr,
                "the cluster cannot reach this node at its advertised address: see \
                 --peer-advertise"
            ),
            _ => {}
        }
    }
}
