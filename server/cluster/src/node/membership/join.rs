//! Joining: finds the cluster of this node, or bootstraps one with other nodes.
//!
//! The [`Bootstrapper`](crate::bootstrap::Bootstrapper) decides. This module sends its requests.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::{join_all, try_join};
use tokio::time::sleep;
use trandb_database::clock::Clock;

use super::{
    bootstrap_client::{BootstrapClient, member_health},
    join_progress::{JoinProgress, Responses},
    start_lock::StartLock,
    upgrade,
};
use crate::{
    bootstrap::{
        BootstrapPlan, BootstrapRequest, BootstrapResponse, Commitment, IncarnationId, NextStep,
    },
    cluster_map::{ClusterMap, Registration},
    ids::NodeId,
    limits::REGISTER_ATTEMPTS_MAX,
    node::{
        config::Config,
        lifecycle::{ExitReason, Lifecycle},
    },
};

/// Time between two rounds of requests.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// Finds the cluster of this node, or bootstraps one.
pub(crate) struct Joiner {
    pub(crate) config: Config,
    pub(crate) client: Arc<BootstrapClient>,
    pub(crate) clock: Clock,
    pub(crate) lifecycle: Arc<Lifecycle>,
    /// The peer addresses in the cluster map of the data directory. They are asked beside the seeds.
    pub(crate) stored_peers: Vec<String>,
    /// The cluster map of the data directory, with all changes in its log.
    pub(crate) stored_map: Option<ClusterMap>,
}

/// The place of a node in its cluster.
pub(crate) struct Joined {
    /// The plan that the cluster was created from.
    pub(crate) plan: BootstrapPlan,
    pub(crate) node: NodeId,
    /// After a restart with data: the peer addresses of the nodes that have responded.
    pub(crate) responders: Vec<String>,
    /// After a restart with data: the lock to hold until the node answers its peers.
    pub(crate) start_lock: Option<StartLock>,
}

impl Joiner {
    /// Runs until this node is a member. Returns `None` if the node stops before.
    pub(crate) async fn run(&self) -> Option<Joined> {
        let commitment = self.client.bootstrapper().commitment();
        if let Some(Commitment {
            plan,
            node: Some(node),
            ..
        }) = commitment
        {
            let joined = self.rejoin(plan, node).await;
            return joined
                .map_err(|reason| self.lifecycle.request_exit(reason))
                .ok();
        }
        let mut progress = JoinProgress::new();
        while !self.lifecycle.is_stopping() {
            let (round, responses) = self.begin_round().await;
            progress
                .log(&self.client, self.config.bootstrap_expect, &responses)
                .await;
            let mut next = self.end_round(round, &responses);
            if let NextStep::Propose { plan, to } = next {
                next = self.propose_plan(plan, to).await;
            }
            if let NextStep::Join { addr, predecessor } = next {
                next = self.register(addr, predecessor).await;
            }
            if let NextStep::Member { plan, node } = next {
                return Some(Joined {
                    plan,
                    node,
                    responders: Vec::new(),
                    start_lock: None,
                });
            }
            sleep(ROUND_INTERVAL).await;
        }
        None
    }

    /// Finds the peers of a member that has restarted with its data, and takes the start lock.
    async fn rejoin(&self, plan: BootstrapPlan, node: NodeId) -> Result<Joined, ExitReason> {
        let lock = StartLock::request(Arc::clone(&self.client));
        let addresses = self.known_addresses();
        loop {
            // Both at once, so that a silent peer delays the start only once.
            let acquired = async { Ok(lock.acquire(&addresses).await) };
            let (responders, is_acquired) = try_join(self.check_peers(&plan), acquired).await?;
            if is_acquired {
                return Ok(Joined {
                    plan,
                    node,
                    responders,
                    start_lock: Some(lock),
                });
            }
        }
    }

    /// Checks that a member which has restarted with its data may take part, and fetches the time. No
    /// seed has to respond: all of them may be starting. Returns the addresses of the other nodes of its cluster that
    /// have responded.
    async fn check_peers(&self, plan: &BootstrapPlan) -> Result<Vec<String>, ExitReason> {
        let stored_version = self.stored_map.as_ref().map(ClusterMap::protocol);
        let (ours, version) = (plan.cluster, stored_version.unwrap_or(plan.config.protocol));
        let (_, responses) = self.begin_round().await;
        let mut own = BTreeSet::from([self.client.bootstrapper().incarnation()]);
        let (mut responders, mut foreign) = (Vec::new(), Vec::new());
        for (addr, response) in responses {
            let Some(BootstrapResponse::Member {
                incarnation,
                cluster,
                health,
                ..
            }) = response
            else {
                continue;
            };
            if cluster != ours {
                // The address of a former peer may have a new owner.
                foreign.extend(self.config.seeds.contains(&addr).then_some(cluster));
                continue;
            }
            upgrade::check_member(version, &health)?;
            if own.insert(incarnation) {
                responders.push(addr);
                self.clock.advance_to(health.time);
            }
        }
        // A single stranger among the seeds must not keep the members from starting.
        match foreign.get(own.len()) {
            Some(&theirs) => Err(ExitReason::OtherCluster { ours, theirs }),
            None => Ok(responders),
        }
    }

    /// The seeds, and the peer addresses of the data directory.
    pub(crate) fn known_addresses(&self) -> BTreeSet<String> {
        let all = self.config.seeds.iter().chain(&self.stored_peers);
        all.cloned().collect()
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
        let mut addresses = self.known_addresses();
        addresses.extend(others);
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
            .commit(|node| node.end_round(round, responses, fresh));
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
            let next = self.client.commit(|node| {
                node.handle_pledge_response(plan.cluster, incarnation, pledged, fresh)
            });
            if matches!(next, NextStep::Member { .. }) {
                return next;
            }
        }
        NextStep::Discover
    }

    async fn register(&self, mut addr: String, mut predecessor: NodeId) -> NextStep {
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
                    let next = self
                        .client
                        .commit(|joining| joining.handle_registered(incarnation, node, plan));
                    if matches!(next, NextStep::Member { .. }) {
                        self.clock.advance_to(time);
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
