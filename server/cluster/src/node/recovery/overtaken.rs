//! Keeps a survivor that starts from overruling the nodes which have gone on without it.
//!
//! Dead nodes may return while all survivors are down. They cannot know of the recovery, so their majority serves
//! clients. A survivor's map would then replace their replicas, and undo their writes. So a node that starts while its
//! recovered cluster has no leader looks for such a majority. If there is one, the node is *overtaken*: it exits, and
//! an operator chooses the side to keep. Nodes that the map lacks overtake nobody, because they keep their replicas when
//! they exit.
//!
//! Tests: `nodes/diverged.rs` of `cluster-tests`.

use std::collections::BTreeMap;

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

/// Whether the nodes at `addresses` have gone on with a group that this node's `own` map has outdated. `newest` is the
/// newest map of the nodes that have responded at the start.
pub(in crate::node) async fn is_overtaken(
    peers: &Peers,
    (own, newest): (&ClusterMap, Option<&ClusterMap>),
    addresses: impl IntoIterator<Item = String>,
) -> bool {
    let epoch = own.cluster_epoch();
    if epoch == Epoch::FIRST || newest.is_some_and(|map| map.cluster_epoch() > epoch) {
        return false;
    }
    // The previous release cannot read a handshake that names a recovery.
    let peers = &peers.without_history();
    let examined = addresses.into_iter().map(|addr| examine(peers, own, addr));
    let (mut informed, mut uninformed) = (BTreeMap::new(), BTreeMap::new());
    for (node, theirs, replicas) in join_all(examined).await.into_iter().flatten() {
        let side = if theirs >= epoch {
            &mut informed
        } else {
            &mut uninformed
        };
        side.insert(node, replicas);
    }
    let is_led = summaries_of_group(&informed, GroupId::MEMBERS)
        .iter()
        .any(|(node, replica)| replica.leader == Some(*node));
    !is_led && runs_outdated_group(own, &uninformed)
}

/// Whether a group runs in an epoch that the `own` map has ended. Its leader proves a majority of any nodes, also of
/// those that this node cannot call.
fn runs_outdated_group(
    own: &ClusterMap,
    summaries: &BTreeMap<NodeId, Vec<ReplicaSummary>>,
) -> bool {
    let shards = (0..SHARDS_MAX).map(ShardId);
    let shards = shards.map(|shard| (GroupId::of_shard(shard), own.shard_epoch(shard)));
    let mut groups = shards.chain([(GroupId::MEMBERS, own.members_placement().epoch)]);
    groups.any(|(group, epoch)| {
        let replicas = summaries_of_group(summaries, group);
        replicas.iter().any(|(node, replica)| {
            let is_outdated = replica.epoch < epoch && !replica.voters.is_empty();
            let would_be_replaced = is_outdated && own.info(*node).is_some();
            let could_elect = has_majority(replica, &replicas, |voter| !voter.abstains);
            would_be_replaced && (could_elect || replica.leader.is_some())
        })
    })
}

/// Fetches the id, the cluster's epoch and the summaries of the node at `addr`, unless it has diverged from the
/// `own` map.
async fn examine(
    peers: &Peers,
    own: &ClusterMap,
    addr: String,
) -> Option<(NodeId, Epoch, Vec<ReplicaSummary>)> {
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
    let theirs = ClusterMap::decode(&ask(PeerRequest::ClusterMap).await?).ok()?;
    if own.history().has_diverged_from(&theirs.history()) {
        return None;
    }
    let replicas = decode(&ask(PeerRequest::ReplicaSummaries).await?)?;
    Some((node, theirs.cluster_epoch(), replicas))
}
