//! The epochs by which the map tells the recovered cluster from all that preceded the recovery.

use trandb_database::protocol::CLUSTER_EPOCHS;
use trandb_engine::ShardId;

use super::ClusterMap;
use crate::ids::{Epoch, NodeId};

/// The bits of the cluster's epoch that count the recoveries of shards. The epoch of the members group lies above them.
const SHARD_RECOVERY_BITS: u32 = 32;

impl ClusterMap {
    /// The epoch of the whole cluster. It grows with each recovery of any group.
    pub fn cluster_epoch(&self) -> Epoch {
        let recovered = self.shards.iter().filter(|it| it.survivor != NodeId::NONE);
        let of_shards: u64 = recovered.map(|placement| placement.epoch.0).sum();
        let of_members = self.members_group.epoch.0 - Epoch::FIRST.0;
        Epoch(Epoch::FIRST.0 + (of_members << SHARD_RECOVERY_BITS) + of_shards)
    }

    /// The earliest epoch in which a replica of `shard` belongs to this cluster. If the map lacks the shard, that
    /// excludes all replicas from before the last recovery of the members group.
    pub fn shard_epoch(&self, shard: ShardId) -> Epoch {
        let unplaced = Epoch::founding_in(self.members_group.epoch);
        self.placement(shard).map_or(unplaced, |it| it.epoch)
    }

    /// The epoch in which a new group begins.
    pub(super) fn founding_epoch(&self) -> Epoch {
        if self.protocol < CLUSTER_EPOCHS {
            return Epoch::FIRST;
        }
        Epoch::founding_in(self.members_group.epoch)
    }

    /// Lets the group of the next child begin again after a recovery of the members group. The lost majority may have
    /// completed the child, and split it further.
    pub(super) fn refound_next_child(&mut self) {
        let epoch = self.founding_epoch();
        let child = self.next_child().map(|(child, _)| usize::from(child.0));
        if let Some(placement) = child.and_then(|child| self.shards.get_mut(child))
            && placement.epoch < epoch
        {
            (placement.epoch, placement.survivor) = (epoch, NodeId::NONE);
        }
    }
}
