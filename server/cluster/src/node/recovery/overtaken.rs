//! Keeps a survivor that starts from overruling the nodes which have gone on without it.
//!
//! Dead nodes may return while their survivor is down. They cannot know of the recovery, so their majority serves
//! clients. The survivor's map would then outdate their replicas, and undo all of their writes. So the survivor looks for
//! such a majority before it takes part. If there is one, the survivor is *overtaken*: it exits, and an operator chooses
//! the side to keep.
//!
//! Tests: `nodes/diverged.rs` of `cluster-tests`.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use tokio::time::Instant;
use trandb_engine::ShardId;

use super::{quorum_loss::has_majority, summaries::summaries_of_group};
use crate::{
    cluster_map::ClusterMap,
    codec::decode,
    ids::GroupId,
    limits::{PEER_REQUEST_TIMEOUT, SHARDS_MAX},
    node::{membership::bootstrap_client::BootstrapClient, peer_request::PeerRequest},
    peer::Peers,
};

/// Whether the nodes at `addresses` serve a shard that a recovery in this node's `own` map has outdated. `newest` is
/// the newest map of those nodes.
pub(in crate::node) async fn is_overtaken(
    client: &BootstrapClient,
    peers: &Peers,
    (own, newest): (&ClusterMap, &ClusterMap),
    addresses: &[String],
) -> bool {
    if newest.members_placement().epoch >= own.members_placement().epoch {
        return false;
    }
    let answers = addresses.iter().map(async |addr| {
        let to = client.identify(addr.clone()).await?;
        // This node may be at a new address, and the address book then permits no calls yet.
        let request = PeerRequest::ReplicaSummaries.to_request();
        let response = peers.call_at(&to, request, Instant::now() + PEER_REQUEST_TIMEOUT);
        Some((to.node, decode(&response.await.ok()?)?))
    });
    let summaries: BTreeMap<_, _> = join_all(answers).await.into_iter().flatten().collect();
    (0..SHARDS_MAX).map(ShardId).any(|shard| {
        let replicas = summaries_of_group(&summaries, GroupId::of_shard(shard));
        replicas.values().any(|replica| {
            let is_outdated = replica.epoch < own.shard_epoch(shard) && !replica.voters.is_empty();
            is_outdated && has_majority(replica, &replicas, |voter| !voter.abstains)
        })
    })
}
