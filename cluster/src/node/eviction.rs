//! Eviction: another node has taken the name of this one, or an operator has removed it.
//!
//! An evicted node learns this from probe responses, since its groups stop sending to it. This
//! happens to a process that was suspended for long, and to one of two processes with the same
//! name. Node ids only grow, so a higher id is a successor however old the responder's map is. An
//! evicted node keeps running until no group needs its votes.

use crate::{
    bootstrap::BootstrapResponse,
    cluster_map::ClusterMap,
    peer::{MemberId, Peers, network::Network},
    transport::Address,
};

use super::{
    groups::Groups,
    lifecycle::{ExitReason, Lifecycle},
    peer_request::{self, PeerRequest},
    replica_retirement,
};

/// Returns why `me` is no longer a member according to a probe response, or `None` if it still is.
pub(super) fn find_eviction(me: MemberId, response: &BootstrapResponse) -> Option<ExitReason> {
    match response {
        BootstrapResponse::Member {
            cluster,
            name_owner: Some(owner),
            owner_removed,
            ..
        } if *cluster == me.cluster => {
            if *owner > me.node {
                Some(ExitReason::Superseded(*owner))
            } else {
                (*owner_removed && *owner == me.node).then_some(ExitReason::Removed)
            }
        }
        _ => None,
    }
}

/// Asks the process to exit if no group needs this evicted node any more. Returns whether that is
/// so. `informants` are the members that have reported the eviction.
pub(super) async fn try_exit<N: Network>(
    groups: &Groups,
    peers: &Peers<N>,
    lifecycle: &Lifecycle,
    reason: ExitReason,
    informants: &[Address],
) -> bool {
    if lifecycle.evict() {
        if let ExitReason::Superseded(by) = reason {
            tracing::error!(%by, "another node has taken this node's name");
        } else {
            tracing::warn!("this node was removed from the cluster");
        }
    }
    // The meta group no longer sends map changes here, and retiring replicas needs the placements.
    if let Some(map) = fetch_newest_map(peers, informants).await {
        groups.set_newer_map(map);
    }
    let may_exit = replica_retirement::may_exit(groups, peers).await;
    if may_exit {
        lifecycle.request_exit(reason);
    }
    may_exit
}

/// Fetches the cluster maps of `members` and returns the newest.
async fn fetch_newest_map<N: Network>(peers: &Peers<N>, members: &[Address]) -> Option<ClusterMap> {
    let maps = peer_request::send_to_all(peers, members, &PeerRequest::ClusterMap).await;
    let maps = maps.into_iter().map(|(_, map): (_, ClusterMap)| map);
    maps.max_by_key(ClusterMap::revision)
}

#[cfg(test)]
mod tests {
    use crate::{
        bootstrap::IncarnationId,
        ids::{ClusterId, NodeId},
        node_health::NodeHealth,
    };

    use super::*;

    #[test]
    fn replaced_or_removed_node_must_exit() {
        let me = MemberId {
            cluster: ClusterId(1),
            node: NodeId(5),
        };
        let eviction = |cluster, owner: Option<u64>, owner_removed| {
            let response = BootstrapResponse::Member {
                incarnation: IncarnationId(1),
                name: "b".to_owned(),
                cluster: ClusterId(cluster),
                name_owner: owner.map(NodeId),
                owner_removed,
                health: NodeHealth::default(),
            };
            find_eviction(me, &response)
        };
        let superseded = Some(ExitReason::Superseded(NodeId(6)));
        assert_eq!(eviction(1, Some(5), false), None);
        assert_eq!(eviction(1, Some(5), true), Some(ExitReason::Removed));
        assert_eq!(eviction(1, Some(6), false), superseded);
        assert_eq!(eviction(1, Some(6), true), superseded);
        // These maps are older than the node's registration.
        assert_eq!(eviction(1, Some(4), false), None);
        assert_eq!(eviction(1, Some(4), true), None);
        assert_eq!(eviction(1, None, false), None);
        assert_eq!(eviction(2, Some(6), true), None);
    }
}
