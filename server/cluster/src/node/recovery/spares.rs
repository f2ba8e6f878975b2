//! Decides when a node gives up a *spare*: an outdated replica that gets no successor at this node.

use trandb_engine::ShardId;

use super::summaries::{collect_summaries, summaries_of_group};
use crate::{
    ids::GroupId,
    node::{health::local_health::LocalHealth, replicas::groups::Groups},
    peer::Peers,
};

/// The copies with which a recovered shard outlasts its survivor.
const COPIES_MIN: usize = 2;

/// Whether this node may delete a spare from which a further recovery could restore keys of `shards`.
///
/// A spare stays until these shards have a second copy, or a new replica needs its memory. A
/// [disowned](Groups::is_disowned) node keeps its spares for good.
pub(in crate::node) async fn may_delete_spare(
    groups: &Groups,
    peers: &Peers,
    health: &LocalHealth,
    shards: impl IntoIterator<Item = ShardId>,
) -> bool {
    !groups.is_disowned()
        && (!health.incoming.declined().is_empty()
            || find_sole_copy(groups, peers, shards).await.is_none())
}

/// Returns one of `shards` that should have a second copy, and has none at the nodes that answer.
pub(in crate::node) async fn find_sole_copy(
    groups: &Groups,
    peers: &Peers,
    shards: impl IntoIterator<Item = ShardId>,
) -> Option<ShardId> {
    let summaries = collect_summaries(groups, peers).await;
    let is_copied = |shard| {
        let Some(placement) = groups.map(|map| map.placement(shard).cloned()) else {
            return false;
        };
        let replicas = summaries_of_group(&summaries, GroupId::of_shard(shard));
        let copies = replicas
            .values()
            .filter(|it| it.epoch >= placement.epoch && it.last.is_some());
        // An evicted node must be able to exit, so it waits only for the copies that can be made now.
        let awaited = if groups.is_evicted() {
            placement
                .voters
                .iter()
                .filter(|it| replicas.contains_key(it))
                .count()
        } else {
            groups.map(|map| map.members().len().min(map.replicas().get().into()))
        };
        copies.count() >= awaited.min(COPIES_MIN)
    };
    shards.into_iter().find(|shard| !is_copied(*shard))
}
