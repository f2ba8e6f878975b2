//! Keeps a survivor from starting beside nodes that have gone on without it.
//!
//! Dead nodes may return while all survivors are down. They cannot know of the recovery, so their majority serves
//! clients. A survivor would then replace their replicas, or serve other data beside them. So a node that starts while
//! its recovered cluster has no leader looks for such a majority. If there is one, the node is *overtaken*: it exits,
//! and an operator chooses the side to keep. Nodes that the operator has removed or replaced overtake nobody, because
//! they exit when they learn of that. A diverged node never learns of it, and so always counts.
//!
//! Tests: `nodes/diverged.rs` of `cluster-tests`.

use futures_util::future::join_all;
use trandb_engine::ShardId;

use super::{
    inquiries::ask_at,
    quorum_loss::{ReplicaSummary, has_majority},
    summaries::summaries_of_group,
};
use crate::{
    bootstrap::{BootstrapRequest, BootstrapResponse},
    cluster_map::ClusterMap,
    codec::{decode, encode},
    ids::{Epoch, GroupId, NodeId},
    limits::SHARDS_MAX,
    node::peer_request::PeerRequest,
    peer::Peers,
    transport::{Address, Request},
};

/// A running node of the cluster.
struct Peer {
    node: NodeId,
    map: ClusterMap,
    replicas: Vec<ReplicaSummary>,
}

impl Peer {
    fn has_diverged_from(&self, own: &ClusterMap) -> bool {
        own.history().has_diverged_from(&self.map.history())
    }

    fn leads_members(&self) -> bool {
        (self.replicas.first()).is_some_and(|members| members.leader == Some(self.node))
    }

    /// Whether the `own` map has removed this node, or given its name to a later node.
    fn is_dismissed_by(&self, own: &ClusterMap) -> bool {
        let name = self.map.name_of(self.node);
        let is_latest = |name| own.name_owner(name).is_none_or(|it| it.node < self.node);
        own.info(self.node).is_none() && !name.is_some_and(is_latest)
    }
}

/// Whether the nodes at `addresses` run a group apart from this node's `own` map.
pub(in crate::node) async fn is_overtaken(
    peers: &Peers,
    own: &ClusterMap,
    addresses: impl IntoIterator<Item = String>,
) -> bool {
    let epoch = own.cluster_epoch();
    if epoch == Epoch::FIRST {
        return false;
    }
    // The previous release cannot read a handshake that names a recovery.
    let peers = &peers.without_history();
    let examined = join_all(addresses.into_iter().map(|addr| examine(peers, addr))).await;
    let (own_side, others): (Vec<_>, Vec<_>) = (examined.into_iter().flatten())
        .partition(|peer| peer.map.cluster_epoch() >= epoch && !peer.has_diverged_from(own));
    !own_side.iter().any(Peer::leads_members) && run_group_apart(own, &others)
}

/// Whether `peers` run a group in an epoch that the `own` map has ended or never had. A leader proves a majority of any
/// nodes, also of those that this node cannot call.
fn run_group_apart(own: &ClusterMap, peers: &[Peer]) -> bool {
    let summaries = peers
        .iter()
        .map(|it| (it.node, it.replicas.clone()))
        .collect();
    let shards = (0..SHARDS_MAX).map(ShardId);
    let shards = shards.map(|shard| (GroupId::of_shard(shard), own.shard_epoch(shard)));
    let mut groups = shards.chain([(GroupId::MEMBERS, own.members_placement().epoch)]);
    groups.any(|(group, epoch)| {
        let replicas = summaries_of_group(&summaries, group);
        peers.iter().any(|peer| {
            let Some(replica) = replicas.get(&peer.node).filter(|it| !it.voters.is_empty()) else {
                return false;
            };
            let is_apart =
                peer.has_diverged_from(own) || replica.epoch < epoch && !peer.is_dismissed_by(own);
            let could_elect = has_majority(replica, &replicas, |voter| !voter.abstains);
            is_apart && (could_elect || replica.leader.is_some())
        })
    })
}

/// Asks the node at `addr` what it holds.
async fn examine(peers: &Peers, addr: String) -> Option<Peer> {
    let mut to = Address {
        node: NodeId::NONE,
        addr,
    };
    let identify = Request {
        group: GroupId::BOOTSTRAP,
        epoch: Epoch::FIRST,
        body: encode(&BootstrapRequest::Identify),
    };
    let BootstrapResponse::Identity(node) = decode(&ask_at(peers, &to, identify).await?)? else {
        return None;
    };
    to.node = node;
    let ask = |request: PeerRequest| ask_at(peers, &to, request.to_request());
    Some(Peer {
        node,
        map: ClusterMap::decode(&ask(PeerRequest::ClusterMap).await?).ok()?,
        replicas: decode(&ask(PeerRequest::ReplicaSummaries).await?)?,
    })
}
