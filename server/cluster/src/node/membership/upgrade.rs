//! Raises the cluster's [version of the protocol](trandb_database::protocol) once all members offer it. An
//! operator's [recovery](crate::node::recovery) does not wait for that.

use std::collections::BTreeMap;

use trandb_database::protocol::ProtocolVersion;

use crate::{
    cluster_map::{ClusterMap, MapCommand},
    ids::NodeId,
    node::{recovery::has_removed_voter, replicas::groups::Groups},
    peer::Peers,
};

/// Raises the version to the lowest of `offers`, if this node leads the members group and every member has made an
/// offer.
///
/// The version stays while a removed node still votes, because that node may run an earlier release and would exit.
pub(crate) async fn raise_protocol(
    groups: &Groups,
    peers: &Peers,
    offers: &BTreeMap<NodeId, ProtocolVersion>,
) {
    let Some(&to) = offers.values().min() else {
        return;
    };
    let members = offers.keys().copied().collect();
    let is_due = |map: &ClusterMap| to > map.protocol() && map.node_ids().is_subset(&members);
    if groups.members_group().is_leader()
        && groups.map(is_due)
        && !has_removed_voter(groups, peers).await
    {
        // After an error the next round tries again.
        let _ = groups
            .propose_map_change(MapCommand::RaiseProtocol { to, members })
            .await;
        if groups.map(ClusterMap::protocol) == to {
            tracing::info!(version = %to, "the protocol version has risen: older releases can no longer join");
        }
    }
}
