//! The id of a partition's snapshot. Any node can derive the partition's shard from the id.
//!
//! The id of an attempt ends with a counter of 64 bits. Such a snapshot replaces the upper 17 of them by a mark and the
//! slot of its partition.

use trandb_common::SnapshotId;
use trandb_engine::{AttemptId, Layout, ShardId, Slot};

const MARK: u128 = 1 << 63;
const SLOT_SHIFT: u32 = 47;
const SLOT_MASK: u128 = 0xffff << SLOT_SHIFT;

/// Returns the id of a view of the partition with `slot`.
pub(super) fn with_slot(attempt: AttemptId, slot: Slot) -> AttemptId {
    AttemptId(attempt.0 & !SLOT_MASK | MARK | u128::from(slot.0) << SLOT_SHIFT)
}

/// Returns the shard that has the partition of `snapshot`, or `None` for a snapshot of all shards.
pub(super) fn only_shard(snapshot: SnapshotId, layout: Layout) -> Option<ShardId> {
    let id = Some(u128::from(snapshot)).filter(|id| id & MARK != 0)?;
    let slot = u16::try_from((id & SLOT_MASK) >> SLOT_SHIFT).ok()?;
    Some(layout.route_slot(Slot(slot)))
}
