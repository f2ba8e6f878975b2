//! Applies the [quarantine](super::quarantine) to the requests and the maps that reach this node.

use super::summaries::replica_summaries;
use crate::{
    cluster_map::ClusterMap,
    codec::decode,
    ids::{GroupId, NodeId},
    node::{
        lifecycle::{ExitReason, Lifecycle},
        membership::eviction::find_eviction,
        peer_request::PeerRequest,
        replicas::groups::Groups,
    },
    peer::{PeerFilter as _, Peers},
    transport::Request,
};

/// Whether this node may serve a request of the node `from`, which it has not admitted yet.
pub(in crate::node) async fn may_serve(
    groups: &Groups,
    peers: &Peers,
    from: NodeId,
    request: &Request,
) -> bool {
    // A recovery skips the ids of the lost majority, so a higher id has joined later.
    if is_harmless(request) || from > groups.map(ClusterMap::last_node_id) {
        return true;
    }
    match groups.other_holders().iter().find(|it| it.node == from) {
        Some(sender) => groups.quarantine.examine(peers, sender).await == Some(true),
        None => false,
    }
}

/// Whether a request cannot affect any shard. Nodes need these requests to find and examine each other, and to retire.
fn is_harmless(request: &Request) -> bool {
    // The members group itself refuses the messages of an earlier epoch.
    request.group == GroupId::MEMBERS
        || request.group == GroupId::NODE
            && matches!(
                decode(&request.body),
                Some(
                    PeerRequest::ClusterMap
                        | PeerRequest::ReplicaSummaries
                        | PeerRequest::ReplicaSummariesWithCopies
                        | PeerRequest::Return(_)
                        | PeerRequest::CheckMembership(_)
                )
            )
}

/// Adopts the map of another node.
///
/// # Errors
///
/// The map may have lost a split that this node knows of. The node stays in quarantine, and must exit.
pub(in crate::node) fn accept_map(groups: &Groups, map: ClusterMap) -> Result<(), ExitReason> {
    if map.cluster_epoch() > groups.map(ClusterMap::cluster_epoch)
        && groups
            .quarantine
            .would_hold(&map, &replica_summaries(groups))
        && !map.accounts_for_children(groups.shards().map(|(shard, _)| shard))
    {
        let eviction = find_eviction(&map, groups.node, &groups.info.name);
        return Err(eviction.unwrap_or(ExitReason::LostSplit));
    }
    groups.adopt_map(map);
    Ok(())
}

/// Adopts the map of a node outside of the own map, if it has a later recovery.
pub(in crate::node) fn accept_recovery(groups: &Groups, lifecycle: &Lifecycle, map: ClusterMap) {
    if map.cluster_epoch() > groups.map(ClusterMap::cluster_epoch)
        && let Err(reason) = accept_map(groups, map)
    {
        lifecycle.request_exit(reason);
    }
}
