//! Decides when a node gives up a *spare*: an outdated replica that gets no successor at this node.

use trandb_engine::ShardId;

use crate::{
    ids::GroupId,
    node::{
        health::{local_health::LocalHealth, summaries::Holdings},
        replicas::groups::Groups,
    },
    peer::Peers,
};

/// The copies with which a recovered shard outlasts its survivor.
const COPIES_MIN: usize = 2;

/// Whether this node may delete a spare from which a further recovery could restore `shard`.
///
/// A spare stays until the shard has a second copy, or a new replica needs its memory. A
/// [disowned](Groups::is_disowned) node keeps its spares for good.
pub(in crate::node) async fn may_delete_spare(
    groups: &Groups,
    peers: &Peers,
    health: &LocalHealth,
    shard: ShardId,
) -> bool {
    let replicas = (Holdings::collect(groups, peers).await).of_group(GroupId::of_shard(shard));
    let is_copied = groups.map(|map| {
        let epoch = map.shard_epoch(shard);
        let copies = replicas
            .values()
            .filter(|it| it.epoch >= epoch && it.last.is_some());
        // An evicted node must be able to exit, so it waits only for the copies that can be made now.
        let awaited = if groups.is_evicted() {
            let voters = map.voter_addresses(shard).into_iter();
            voters.filter(|it| replicas.contains_key(&it.node)).count()
        } else {
            map.members().len().min(map.replicas().get().into())
        };
        copies.count() >= awaited.min(COPIES_MIN)
    });
    !groups.is_disowned() && (is_copied || !health.incoming.declined().is_empty())
}
