//! The map's part of partitions.
//!
//! Patterns come from the plan, or from the first doubling of a single shard. Until that shard splits, all patterns give
//! the same placement. Its decision makes them final, and the map records them again with the new number of shards.

use std::{collections::BTreeSet, num::NonZeroU16};

use trandb_common::Partitioning;

use super::{ClusterMap, MapReply};
use crate::ids::NodeId;

impl ClusterMap {
    /// The patterns by which the shards divide the keys, or by which the first split will divide them.
    pub fn partitioning(&self) -> &Partitioning {
        if self.partitioning.is_empty() {
            &self.plan.config.partitioning
        } else {
            &self.partitioning
        }
    }

    /// Whether a resharding may name these patterns.
    pub fn accepts_partitioning(&self, partitioning: &Partitioning) -> bool {
        let is_open = self.shards.len() == 1 && self.plan.config.partitioning.is_empty();
        is_open || partitioning.is_empty() || partitioning == self.partitioning()
    }

    pub(crate) fn reshard_partitioned(
        &mut self,
        target: NonZeroU16,
        absent: &BTreeSet<NodeId>,
        partitioning: &Partitioning,
    ) -> MapReply {
        if !self.accepts_partitioning(partitioning) {
            return MapReply::Invalid;
        }
        // Adopt the patterns only if the single shard is to split. Otherwise a later resharding can still choose them.
        if self.shards.len() == 1
            && self
                .reachable_shard_counts()
                .skip(1)
                .any(|count| count == target)
        {
            self.partitioning = partitioning.clone();
        }
        self.reshard(target, absent)
    }

    /// Records a split with the patterns of its decision. A recovery of the members group may have lost them.
    pub(crate) fn record_layout(
        &mut self,
        count: NonZeroU16,
        absent: &BTreeSet<NodeId>,
        partitioning: &Partitioning,
    ) -> MapReply {
        let before = self.shard_count();
        let reply = self.record_shards(count, absent);
        if self.shard_count() > before {
            self.partitioning = partitioning.clone();
        }
        reply
    }
}
