//! Eviction: another node has taken the name of this one, or an operator has removed it.
//!
//! The newest cluster map decides. An evicted node has to fetch that map, since its groups stop
//! sending to it. It does so at its start, and whenever a probe response suggests an eviction. This
//! happens to a removed node that starts again, to a process that was suspended for long, and to one of two
//! processes with the same name.
//!
//! An evicted node serves no clients. It votes, leads and keeps its data until no group needs it,
//! and then exits.

use crate::{bootstrap::BootstrapResponse, peer::MemberId};

/// Whether a probe response says that `me` is no longer a member.
pub(crate) fn suggests_eviction(me: MemberId, response: &BootstrapResponse) -> bool {
    matches!(
        response,
        BootstrapResponse::Member { cluster, name_owner: Some(owner), owner_removed, .. }
            if *cluster == me.cluster && (*owner > me.node || *owner_removed && *owner == me.node)
    )
}

#[cfg(test)]
mod tests {
    use crate::{
        bootstrap::IncarnationId,
        cluster_map::{
            MapCommand,
            tests::{initial_map, register},
        },
        group::StateMachine as _,
        ids::{ClusterId, NodeId},
        node::lifecycle::ExitReason,
        node_health::NodeHealth,
    };

    use super::*;

    #[test]
    fn map_evicts_replaced_and_removed_nodes() {
        let mut map = initial_map();
        let _ = map.apply(&register(20, "b", 2));
        let _ = map.apply(&MapCommand::Remove { node: NodeId(3) });
        let eviction = |node, name| ExitReason::of_eviction(&map, NodeId(node), name);
        assert_eq!(eviction(1, "a"), None);
        assert_eq!(eviction(2, "b"), Some(ExitReason::Superseded(NodeId(4))));
        assert_eq!(eviction(3, "c"), Some(ExitReason::Removed));
        assert_eq!(eviction(5, "c"), None, "the map is older than the node");
    }

    #[test]
    fn responses_suggest_an_eviction() {
        let me = MemberId {
            cluster: ClusterId(1),
            node: NodeId(5),
        };
        let suggests = |cluster, owner: Option<u64>, owner_removed| {
            let response = BootstrapResponse::Member {
                incarnation: IncarnationId(1),
                name: "b".to_owned(),
                cluster: ClusterId(cluster),
                name_owner: owner.map(NodeId),
                owner_removed,
                health: NodeHealth::default(),
            };
            suggests_eviction(me, &response)
        };
        assert!(!suggests(1, Some(5), false));
        assert!(suggests(1, Some(5), true));
        assert!(suggests(1, Some(6), false));
        assert!(suggests(1, Some(6), true));
        // These maps are older than the node's registration.
        assert!(!suggests(1, Some(4), false));
        assert!(!suggests(1, Some(4), true));
        assert!(!suggests(1, None, false));
        assert!(!suggests(2, Some(6), true));
    }
}
