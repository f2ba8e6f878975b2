//! Finds the splits that only their children remember.
//!
//! A survivor may have missed a split in the map and in the parent, and still have followed the child. That child has
//! newer writes than the parent, so the recovery keeps it.

use std::num::NonZeroU16;

use trandb_common::Partitioning;
use trandb_engine::{Layout, ShardId};

use super::summaries::{collect_summaries, summaries_of_group};
use crate::{
    ids::{Epoch, GroupId},
    node::replicas::groups::Groups,
    peer::Peers,
};

/// The highest number of shards beyond `layout` for which every child has survived, with the patterns of those splits.
pub(in crate::node) async fn find_kept_splits(
    groups: &Groups,
    peers: &Peers,
    layout: Layout,
) -> Option<(NonZeroU16, Partitioning)> {
    let summaries = collect_summaries(groups, peers).await;
    let map = groups.map(Clone::clone);
    // The previous recovery may have undone the split of an older child, even if this map has missed that.
    let previous = Epoch(map.members_placement().epoch.0 - 1).max(Epoch::FIRST);
    let (mut kept, mut proven_count) = (None, 0);
    for child in (layout.count().get()..Layout::COUNT_MAX).map(ShardId) {
        let origin = map.shard_origin(child).max(Epoch::founding_in(previous));
        let replicas = summaries_of_group(&summaries, GroupId::of_shard(child)).into_values();
        let usable = replicas.filter(|it| it.last.is_some() && it.epoch >= origin);
        let Some(latest) = usable.max_by_key(|it| (it.epoch, it.last)) else {
            break;
        };
        let Some(patterns) = &latest.confirmed_patterns else {
            break;
        };
        // A child that has split again needs its own children.
        proven_count = proven_count.max(latest.proven_count);
        let count = NonZeroU16::MIN.saturating_add(child.0);
        if proven_count <= count.get() {
            kept = Some((count, patterns.clone()));
        }
    }
    kept
}
