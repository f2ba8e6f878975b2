//! Writes members that died or came back to the cluster map.

use super::failure_detector::Liveness;
use crate::{
    cluster_map::{ClusterMap, MapCommand, MemberState},
    node::{names::node_name, replicas::groups::Groups},
};

/// Updates the cluster map, if this node leads the members group.
pub(crate) async fn update_map(groups: &Groups, liveness: Vec<Liveness>) {
    if !groups.members_group().is_leader() {
        return;
    }
    for member in liveness {
        if !groups.map(|map| is_news(map, member)) {
            continue;
        }
        let Liveness { node, dead } = member;
        let command = MapCommand::SetLiveness { node, dead };
        if let Err(error) = groups.propose_map_change(command).await {
            // The next round tries again.
            let member = groups.map(|map| node_name(map, node));
            tracing::debug!(member, %error, "liveness not written to the map");
        }
    }
}

/// Whether `liveness` differs from the member's state in the map. A member that has left as planned keeps its shards.
fn is_news(map: &ClusterMap, liveness: Liveness) -> bool {
    let member = map.member(liveness.node);
    member.is_some_and(|member| match member.state {
        MemberState::Up => liveness.dead,
        MemberState::Dead => !liveness.dead,
        MemberState::Left => false,
    })
}
