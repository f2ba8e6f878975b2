//! Answers bootstrap requests: of nodes that look for their cluster, and of members that probe this
//! one.

use std::sync::Arc;

use futures_util::future::join;
use trandb_database::{
    clock::Clock,
    protocol::{NAMES_IN_USE, ProtocolVersion, SUCCESSORS},
};

use super::{relocation::record_left_behind, upgrade::reported_version};
use crate::{
    bootstrap::{BootstrapRequest, BootstrapResponse},
    cluster_map::{ClusterMap, MapCommand, MapReply, NodeInfo, Registration},
    group::ProposeError,
    ids::ClusterId,
    node::{
        health::local_health::LocalHealth, messages::bootstrap_client::BootstrapClient,
        replicas::groups::Groups,
    },
    node_health::NodeHealth,
    transport::Address,
};

/// Answers bootstrap requests.
pub(crate) struct BootstrapHandler {
    pub(crate) client: Arc<BootstrapClient>,
    pub(crate) clock: Clock,
    pub(crate) health: Arc<LocalHealth>,
    pub(crate) offered_version: ProtocolVersion,
}

impl BootstrapHandler {
    /// Answers a request. `groups` is `None` until this node is a member.
    pub(crate) async fn handle(
        &self,
        groups: Option<&Groups>,
        request: BootstrapRequest,
    ) -> BootstrapResponse {
        match (request, groups) {
            (
                BootstrapRequest::Discover {
                    name, abandoned, ..
                },
                _,
            ) => self.discover(groups, &name, abandoned),
            (BootstrapRequest::ProbeWithObstacles { name }, Some(groups)) => {
                self.probe(groups, &name)
            }
            (
                BootstrapRequest::Probe { name } | BootstrapRequest::ProbeWithObstacles { name },
                _,
            ) => self.discover(groups, &name, None),
            (BootstrapRequest::Pledge { to, plan }, _)
                if self
                    .client
                    .unreachable_members(&plan.members)
                    .await
                    .is_empty() =>
            {
                self.client
                    .commit(None, |node| node.handle_pledge(to, plan))
            }
            (BootstrapRequest::Register(it), Some(groups)) => self.register(groups, it).await,
            (BootstrapRequest::Identify, Some(groups)) => BootstrapResponse::Identity(groups.node),
            _ => BootstrapResponse::TryAgain,
        }
    }

    fn probe(&self, groups: &Groups, name: &str) -> BootstrapResponse {
        let report = self.health.report(groups);
        let response = BootstrapResponse::ProbedWithTransfers(
            Box::new(self.discover(Some(groups), name, None)),
            report.clone(),
            report.obstacles,
            report.transfers,
            report.headroom,
        );
        if report.checkpoints.is_empty() || groups.map(ClusterMap::protocol) < SUCCESSORS {
            return response;
        }
        BootstrapResponse::WithCheckpoints(Box::new(response), report.checkpoints)
    }

    fn discover(
        &self,
        groups: Option<&Groups>,
        name: &str,
        abandoned: Option<ClusterId>,
    ) -> BootstrapResponse {
        // A node that is moving does not claim its own name: see `BootstrapClient::is_settled_at`.
        let owner = groups
            .filter(|groups| name != groups.info.name || !groups.is_moving())
            .and_then(|groups| groups.map(|map| map.name_owner(name)));
        let journal = self.health.journal.as_ref();
        let health = NodeHealth {
            time: self.clock.now(),
            memory: self.health.memory.usage(),
            disk_full: journal.is_some_and(|journal| journal.is_disk_full()),
            offered_version: self.offered_version,
            cluster_version: reported_version(groups),
        };
        self.client
            .bootstrapper()
            .handle_discover(name, abandoned, owner, health)
    }

    /// Returns whether the member that has the name of `joining` responds.
    async fn is_name_in_use(&self, groups: &Groups, joining: &NodeInfo) -> bool {
        let owner = groups.map(|map| {
            let node = map.name_owner(&joining.name).filter(|it| !it.removed)?.node;
            let addr = map.info(node)?.peer_addr.clone();
            Some(Address { node, addr })
        });
        // In a copied cluster, the original may run at the address in the map.
        let owner = owner.and_then(|owner| groups.addresses.locate(&owner));
        // The owner may be the joining node itself, which repeats its request.
        let Some(owner) = owner.filter(|owner| owner.addr != joining.peer_addr) else {
            return false;
        };
        owner.node == groups.node || self.client.is_settled_at(&owner, &joining.name).await
    }

    async fn register(&self, groups: &Groups, registration: Registration) -> BootstrapResponse {
        // Before the call below, whose handshake an earlier release may be unable to read.
        let version = reported_version(Some(groups));
        if !registration.versions.contains(version) {
            return BootstrapResponse::UnsupportedProtocol(version);
        }
        if groups.awaits_upgrade() || !record_left_behind(groups).await {
            return BootstrapResponse::TryAgain;
        }
        let addr = &registration.info.peer_addr;
        let is_reachable = self.client.is_reachable(registration.incarnation, addr);
        match join(
            is_reachable,
            self.is_name_in_use(groups, &registration.info),
        )
        .await
        {
            (false, _) => return BootstrapResponse::Unreachable,
            (_, true) if registration.versions.contains(NAMES_IN_USE) => {
                return BootstrapResponse::NameInUse;
            }
            (_, true) => return BootstrapResponse::TryAgain,
            (true, false) => {}
        }
        match (groups.propose_map_change(MapCommand::Register(registration))).await {
            Ok(MapReply::Registered(node)) => BootstrapResponse::Registered {
                node,
                plan: groups.map(|map| map.bootstrap_plan().clone()),
                time: self.clock.now(),
            },
            Ok(MapReply::WrongPredecessor(owner)) => BootstrapResponse::WrongPredecessor(owner),
            Ok(MapReply::UnsupportedProtocol(version)) => {
                BootstrapResponse::UnsupportedProtocol(version)
            }
            Ok(MapReply::Full) => BootstrapResponse::Full,
            Ok(MapReply::Invalid) => BootstrapResponse::Invalid,
            Err(ProposeError::NotLeader {
                leader: Some(leader),
            }) => match groups.addresses.locate(&leader) {
                Some(leader) => BootstrapResponse::NotLeader(leader.addr),
                None => BootstrapResponse::TryAgain,
            },
            Ok(_) | Err(_) => BootstrapResponse::TryAgain,
        }
    }
}
