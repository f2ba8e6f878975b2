//! Prober: asks every other member for its health, once a second.
//!
//! The results feed the [failure detector](super::failure_detector). The responses also carry the
//! cluster's time, which keeps every [clock](crate::clock) from falling behind, the [free
//! memory](super::memory) of the responder, and the owner of this node's name, which tells of an
//! [eviction](super::eviction).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{sync::watch, time::Instant};

use crate::{
    bootstrap::BootstrapResponse,
    clock::Clock,
    cluster_map::ClusterMap,
    group::Group as _,
    ids::NodeId,
    peer::{MemberId, Peers, network::Network},
    protocol::{ProtocolVersion, SUPPORTED},
    transport::Address,
};

use super::{
    bootstrap_client::{BootstrapClient, member_health},
    eviction::{find_eviction, try_exit},
    failure_detector::FailureDetector,
    groups::Groups,
    lifecycle::{ExitReason, Lifecycle},
    liveness,
    memory::PeerMemory,
    upgrade,
};

/// Time between two rounds of probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Probes all other members until the node stops, or is evicted and no longer needed.
pub(super) struct Prober<N: Network> {
    pub(super) me: MemberId,
    /// The peer addresses that this node was started with.
    pub(super) seeds: Vec<String>,
    pub(super) groups: Arc<Groups>,
    pub(super) peers: Arc<Peers<N>>,
    pub(super) client: Arc<BootstrapClient<N>>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) clock: Clock,
    pub(super) peer_memory: Arc<PeerMemory>,
    /// The responsive members whose disks are full.
    pub(super) full_disks: watch::Sender<BTreeSet<NodeId>>,
    pub(super) offered_version: ProtocolVersion,
    pub(super) detector: FailureDetector,
    pub(super) suspects: watch::Sender<BTreeSet<NodeId>>,
}

type Responses = Vec<(Address, Option<BootstrapResponse>)>;

impl<N: Network> Prober<N> {
    pub(super) async fn run(mut self) {
        while self.lifecycle.next_round(PROBE_INTERVAL).await {
            let mut responses = self.probe(self.groups.other_members()).await;
            self.update_protocol(&responses).await;
            let now = Instant::now();
            self.record(now, &responses);
            liveness::update_map(&self.groups, self.detector.liveness(now)).await;
            // Without a leader the map may be outdated, and name only members that are gone.
            if !self.groups.meta_group().status().leader_is_active {
                responses.extend(self.probe(self.seeds_outside_map()).await);
            }
            if self.exit_if_evicted(responses).await {
                return;
            }
        }
    }

    async fn probe(&self, targets: Vec<Address>) -> Responses {
        let request = self.client.discover_request();
        let probes = targets.into_iter().map(async |target| {
            let response = self.client.send(&target.addr, &request).await;
            (target, response)
        });
        join_all(probes).await
    }

    async fn update_protocol(&self, responses: &Responses) {
        // The version may have risen while this node was downgraded.
        let version = self.groups.map(ClusterMap::protocol);
        if version > SUPPORTED.newest {
            self.lifecycle
                .request_exit(ExitReason::UnsupportedProtocol(version));
        }
        let offers = responses.iter().filter_map(|(from, response)| {
            Some((
                from.node,
                member_health(self.me.cluster, response.as_ref())?.offered_version,
            ))
        });
        let offers = offers
            .chain([(self.me.node, self.offered_version)])
            .collect();
        upgrade::raise_protocol(&self.groups, &offers).await;
    }

    fn seeds_outside_map(&self) -> Vec<Address> {
        let members = self.groups.other_members();
        let is_known = |addr: &String| {
            *addr == self.groups.info.peer_addr || members.iter().any(|member| member.addr == *addr)
        };
        let unknown = self.seeds.iter().filter(|addr| !is_known(addr)).cloned();
        let node = NodeId::NONE;
        unknown.map(|addr| Address { node, addr }).collect()
    }

    /// Returns whether this node is evicted and no longer needed.
    async fn exit_if_evicted(&self, responses: Responses) -> bool {
        let evictions = responses
            .into_iter()
            .filter_map(|(from, response)| Some((from.addr, find_eviction(self.me, &response?)?)));
        let (addresses, reasons): (Vec<_>, Vec<_>) = evictions.unzip();
        let Some(reason) = reasons.into_iter().next() else {
            return false;
        };
        // A member that has restarted has another id than this node's map says.
        let informants = addresses.into_iter().map(|addr| self.client.identify(addr));
        let informants: Vec<_> = join_all(informants).await.into_iter().flatten().collect();
        try_exit(
            &self.groups,
            &self.peers,
            &self.lifecycle,
            reason,
            &informants,
        )
        .await
    }

    /// Records one round of probes that ended at `now`.
    fn record(&mut self, now: Instant, responses: &Responses) {
        let health: Vec<_> = responses
            .iter()
            .map(|(from, response)| (from.node, member_health(self.me.cluster, response.as_ref())))
            .collect();
        let results = health.iter();
        let results = results.map(|(node, health)| (*node, health.is_some()));
        self.detector.record_round(now, results);
        let suspects = self.detector.suspects();
        let memory = health.iter();
        let memory = memory.map(|(node, health)| (*node, health.map(|health| health.memory)));
        self.peer_memory.update(memory, &suspects);
        self.suspects.send_replace(suspects);
        let full = health
            .iter()
            .filter(|(_, health)| health.is_some_and(|health| health.disk_full));
        self.full_disks
            .send_replace(full.map(|(node, _)| *node).collect());
        for (_, health) in health {
            if let Some(health) = health {
                self.clock.advance_to(health.time);
            }
        }
    }
}
