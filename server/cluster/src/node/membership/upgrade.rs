//! Raises the cluster's [version of the protocol](trandb_database::protocol), and keeps this node away from nodes that
//! share no version with it.
//!
//! A supported version rises once all members offer a later one. An operator's [recovery](crate::recovery) does
//! not wait for that.
//!
//! An older version comes from a data directory. The node then serves nothing, and exits if it meets a member of an
//! older release. A majority raises such a version to the oldest supported one. A member of an older release exits when
//! it sees that version.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use trandb_database::protocol::{ProtocolVersion, SUPPORTED};

use crate::{
    cluster_map::{ClusterMap, MapCommand},
    ids::NodeId,
    node::{
        health::summaries::Holdings,
        lifecycle::ExitReason,
        messages::bootstrap_client::{BootstrapClient, member_health},
        replicas::groups::Groups,
    },
    node_health::NodeHealth,
    peer::Peers,
};

/// The version that a node reports for its cluster. A node of an older release then does not start beside it.
pub(crate) fn reported_version(groups: Option<&Groups>) -> ProtocolVersion {
    let stored = groups.map(|groups| groups.map(ClusterMap::protocol));
    stored.unwrap_or_default().max(SUPPORTED.oldest)
}

/// Fails if a node whose map has the version `own` cannot work with a member of this `health`.
pub(crate) fn check_member(own: ProtocolVersion, health: &NodeHealth) -> Result<(), ExitReason> {
    let theirs = health.cluster_version;
    // A member that is still starting reports no version.
    let is_too_old = theirs != ProtocolVersion::default() && own.max(theirs) < SUPPORTED.oldest;
    if is_too_old || theirs > SUPPORTED.newest {
        return Err(ExitReason::UnsupportedProtocol(theirs));
    }
    Ok(())
}

/// Raises the version as far as possible, if this node leads the members group. `offers` are those of the nodes that
/// have responded.
///
/// # Errors
///
/// This node must exit.
pub(crate) async fn update_version(
    groups: &Groups,
    (peers, client): (&Peers, &BootstrapClient),
    offers: &BTreeMap<NodeId, ProtocolVersion>,
) -> Result<(), ExitReason> {
    match groups.map(ClusterMap::protocol) {
        // The version has risen while this node was downgraded.
        version if version > SUPPORTED.newest => {
            return Err(ExitReason::UnsupportedProtocol(version));
        }
        version if groups.awaits_upgrade() => {
            check_members(groups, client, version).await?;
            let (to, members) = (SUPPORTED.oldest, groups.map(ClusterMap::node_ids));
            raise(groups, MapCommand::RaiseProtocol { to, members }).await;
        }
        _ => follow_offers(groups, peers, offers).await,
    }
    Ok(())
}

/// Asks all other nodes for their versions, by a request that every release understands.
async fn check_members(
    groups: &Groups,
    client: &BootstrapClient,
    own: ProtocolVersion,
) -> Result<(), ExitReason> {
    let others = groups.other_nodes();
    let request = client.discover_request(&client.info.name);
    let responses = join_all(others.iter().map(|to| client.send(&to.addr, &request))).await;
    let cluster = groups.map(ClusterMap::cluster);
    let mut members = responses
        .iter()
        .filter_map(|response| member_health(cluster, response.as_ref()));
    members.try_for_each(|health| check_member(own, &health))
}

/// Raises the version to the lowest of `offers`, if every member has made an offer.
///
/// The version stays while a removed node still votes, because that node may run an earlier release and would exit.
async fn follow_offers(groups: &Groups, peers: &Peers, offers: &BTreeMap<NodeId, ProtocolVersion>) {
    let Some(&to) = offers.values().min() else {
        return;
    };
    let members = offers.keys().copied().collect();
    let is_due = |map: &ClusterMap| to > map.protocol() && map.node_ids().is_subset(&members);
    if groups.members_group().is_leader()
        && groups.map(is_due)
        && !has_removed_voter(groups, peers).await
    {
        raise(groups, MapCommand::RaiseProtocol { to, members }).await;
    }
}

/// Whether any replica knows a voter that is no member, nor the predecessor of one.
async fn has_removed_voter(groups: &Groups, peers: &Peers) -> bool {
    let holdings = Holdings::collect(groups, peers).await;
    let mut voters = (holdings.replicas()).flat_map(|(.., it)| it.voters.iter().flatten());
    groups.map(|map| {
        voters.any(|voter| map.member(voter.node).is_none() && !map.is_superseded(voter.node))
    })
}

/// After an error the next round tries again.
async fn raise(groups: &Groups, command: MapCommand) {
    let before = groups.map(ClusterMap::protocol);
    let is_applied = groups.propose_map_change(command).await.is_ok();
    let version = groups.map(ClusterMap::protocol);
    if is_applied && version > before {
        tracing::info!(%version, "the protocol version has risen: older releases can no longer join");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_without_a_common_version_is_refused() {
        // The own map, the member's map, its offer, and whether the two can work together.
        for (own, theirs, offered, is_accepted) in [
            (13, 13, 13, false),
            (6, 6, 1, false),
            (13, 13, 14, false),
            (13, 14, 1, true),
            (14, 13, 13, true),
            (13, 0, 1, true),
            (14, 15, 15, true),
            (15, 16, 16, false),
        ] {
            let health = NodeHealth {
                cluster_version: ProtocolVersion(theirs),
                offered_version: ProtocolVersion(offered),
                ..NodeHealth::default()
            };
            let checked = check_member(ProtocolVersion(own), &health);
            assert_eq!(checked.is_ok(), is_accepted, "{own}, {theirs}, {offered}");
        }
    }
}
