//! Answers bootstrap requests: of nodes that look for their cluster, and of members that probe this
//! one.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;
use trandb_database::{clock::Clock, protocol::ProtocolVersion};

use super::{bootstrap_client::BootstrapClient, upgrade::reported_version};
use crate::{
    bootstrap::{BootstrapRequest, BootstrapResponse},
    cluster_map::{MapCommand, MapReply, Registration},
    codec::{decode, encode},
    group::{Group as _, ProposeError},
    ids::{ClusterId, NodeId},
    limits::PEER_REQUEST_TIMEOUT,
    node::{health::local_health::LocalHealth, replicas::groups::Groups},
    node_health::NodeHealth,
    transport::Refusal,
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
        from: NodeId,
        body: &[u8],
    ) -> Result<Bytes, Refusal> {
        let request = decode(body).ok_or(Refusal::Malformed)?;
        if let (Some(groups), BootstrapRequest::ProbeWithObstacles { name }) = (groups, &request) {
            groups.record_probe(from, name);
        }
        let response = match request {
            BootstrapRequest::Discover {
                name, abandoned, ..
            } => self.discover(groups, &name, abandoned),
            BootstrapRequest::Probe { name } => self.discover(groups, &name, None),
            BootstrapRequest::ProbeWithObstacles { name } => {
                let response = self.discover(groups, &name, None);
                match groups.map(|groups| self.health.report(groups)) {
                    Some(report) => {
                        let headroom = report.headroom;
                        let (obstacles, transfers) =
                            (report.obstacles.clone(), report.transfers.clone());
                        BootstrapResponse::ProbedWithTransfers(
                            Box::new(response),
                            report,
                            obstacles,
                            transfers,
                            headroom,
                        )
                    }
                    None => response,
                }
            }
            BootstrapRequest::Pledge { to, plan } => {
                let unreachable = self.client.unreachable_members(&plan.members).await;
                if unreachable.is_empty() {
                    self.client.commit(|node| node.handle_pledge(to, plan))
                } else {
                    BootstrapResponse::TryAgain
                }
            }
            BootstrapRequest::Register(registration) => match groups {
                Some(groups) => self.register(groups, registration).await,
                None => BootstrapResponse::TryAgain,
            },
            BootstrapRequest::Identify => match (groups, *self.client.start_flag.borrow()) {
                (_, Some(point)) => BootstrapResponse::Restarting(point),
                (Some(groups), None) => BootstrapResponse::Identity(groups.node),
                (None, None) => BootstrapResponse::TryAgain,
            },
        };
        Ok(encode(&response))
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

    async fn register(&self, groups: &Groups, registration: Registration) -> BootstrapResponse {
        // Before the call below, whose handshake an earlier release may be unable to read.
        let version = reported_version(Some(groups));
        if !registration.versions.contains(version) {
            return BootstrapResponse::UnsupportedProtocol(version);
        }
        if groups.awaits_upgrade() {
            return BootstrapResponse::TryAgain;
        }
        let addr = &registration.info.peer_addr;
        let is_reachable = self.client.is_reachable(registration.incarnation, addr);
        if !is_reachable.await {
            return BootstrapResponse::Unreachable;
        }
        let deadline = Instant::now() + PEER_REQUEST_TIMEOUT;
        let Some(members_group) = groups.members_group.current_replica() else {
            return BootstrapResponse::TryAgain;
        };
        let registered = members_group.propose(MapCommand::Register(registration), deadline);
        match registered.await {
            Ok(MapReply::Registered(node)) => BootstrapResponse::Registered {
                node,
                plan: members_group.read_with(|map| map.bootstrap_plan().clone()),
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
