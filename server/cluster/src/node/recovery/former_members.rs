//! Decides whether a node that the cluster map has disowned may start.
//!
//! Its directory may be an old copy, in which it votes alone or with other former members. It would then elect itself,
//! and acknowledge writes that the cluster never gets. So it starts no replica unless a group needs it.
//!
//! Tests: `nodes/diverged.rs` of `cluster-tests`.

use futures_util::future::join_all;

use super::{inquiries::ask_at, summaries::summaries_of_group};
use crate::{
    cluster_map::{ClusterMap, Placement},
    codec::decode,
    ids::{GroupId, NodeId},
    node::peer_request::PeerRequest,
    peer::Peers,
};

/// Whether a group of `map` still has the node `me` as a voter, or has no data at any of its nodes.
pub(in crate::node) async fn is_needed(peers: &Peers, map: &ClusterMap, me: NodeId) -> bool {
    let answers = map.addresses().map(async |to| {
        let request = PeerRequest::ReplicaSummaries.to_request();
        Some((to.node, decode(&ask_at(peers, &to, request).await?)?))
    });
    let summaries = join_all(answers).await.into_iter().flatten().collect();
    let needs_me = |group, placement: &Placement| {
        let replicas = summaries_of_group(&summaries, group);
        let current = replicas.values().filter(|it| it.epoch >= placement.epoch);
        let mut voters = current.flat_map(|it| it.voters.iter().flatten());
        let have_answered = placement.voters.iter().all(|it| replicas.contains_key(it));
        voters.any(|it| it.node == me)
            || have_answered && replicas.values().all(|it| it.last.is_none())
    };
    needs_me(GroupId::MEMBERS, map.members_placement())
        || map.layout().shards().any(|shard| {
            let placement = map.placement(shard);
            placement.is_some_and(|it| needs_me(GroupId::of_shard(shard), it))
        })
}
