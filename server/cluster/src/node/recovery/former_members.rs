//! Keeps the nodes that the cluster map has disowned from serving clients.
//!
//! The directory of such a node may be an old copy, in which it votes alone or with other former members. It would then
//! elect itself, and acknowledge writes that the cluster never gets. So it starts no replica unless a group needs it. A
//! node that has started without the recovered map may know no address of the recovered cluster, so that cluster tells
//! it.
//!
//! Tests: `nodes/diverged.rs` of `cluster-tests`.

use futures_util::future::join_all;

use super::{inquiries::ask_at, summaries::summaries_of_group};
use crate::{
    cluster_map::{ClusterMap, Placement},
    codec::decode,
    ids::{GroupId, NodeId},
    node::{peer_request::PeerRequest, replicas::groups::Groups},
    peer::Peers,
    transport::Address,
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

/// Gives this node's map to the disowned node `to`, if the map of that node lacks a recovery.
pub(in crate::node) async fn tell_recovery(
    groups: &Groups,
    peers: &Peers,
    to: &Address,
    theirs: &ClusterMap,
) {
    let news = groups.map(|own| {
        let has_missed = own.has_disowned(to.node) && theirs.cluster_epoch() < own.cluster_epoch();
        has_missed.then(|| PeerRequest::TellRecovery(own.encode()))
    });
    if let Some(request) = news {
        // After an error the next round tries again.
        let _ = ask_at(peers, to, request.to_request()).await;
    }
}
