//! Asks shards which splits they have decided. The map records a split only later, so only the parent knows.

use tokio::time::Instant;
use trandb_engine::{LogTime, Query, ShardId, Slot};

use super::COMMAND_TIMEOUT;
use crate::{
    cluster_map::ClusterMap,
    node::{Router, replicas::groups::Groups},
};

/// Learns of all splits that `shard` has decided. Returns `false` if its leader does not answer.
pub(super) async fn learn_splits(router: &Router, shard: ShardId) -> bool {
    // Any response tells the splits.
    let query = Query::Unresolved {
        since: LogTime(0),
        limit: 1,
    };
    let deadline = Instant::now() + COMMAND_TIMEOUT;
    router.query(shard, &query, deadline).await.is_ok()
}

/// Whether the shard that has the keys of `child` confirms that it has not given them up, and no other shard can prove
/// otherwise.
pub(in crate::node) async fn is_undecided(
    groups: &Groups,
    router: &Router,
    child: ShardId,
) -> bool {
    let before @ (_, layout) = groups.layout.with_epoch();
    let ancestor = layout.route_slot(Slot(child.0));
    // The map of an evicted node may never settle.
    let may_be_told = groups.map(ClusterMap::is_settling) && !groups.is_evicted();
    ancestor != child
        && !may_be_told
        && learn_splits(router, ancestor).await
        && groups.layout.with_epoch() == before
}
