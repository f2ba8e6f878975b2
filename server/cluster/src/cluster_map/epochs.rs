//! The epochs by which the map tells the recovered cluster from all that preceded the recovery.
//!
//! A recovered map does not know which children the lost majority has founded. So it places each new child in an
//! [inherited](Epoch::is_inherited) epoch, in which no replica runs. The map founds the child in a later epoch than all
//! earlier children, whose replicas then [never count again](Epoch::origin).

use std::collections::BTreeSet;

use trandb_database::protocol::CLUSTER_EPOCHS;
use trandb_engine::ShardId;

use super::{ClusterMap, MapReply, Placement};
use crate::ids::{Epoch, NodeId};

/// The bits of the cluster's epoch that count all other recoveries than those of the members group, whose epoch lies
/// above them.
const SHARD_RECOVERY_BITS: u32 = 44;

impl ClusterMap {
    /// The epoch of the whole cluster. It grows with each recovery of any group.
    pub fn cluster_epoch(&self) -> Epoch {
        let recovered = self.shards.iter().filter(|it| it.survivor != NodeId::NONE);
        let of_shards: u64 = recovered.map(|placement| placement.epoch.0).sum();
        let of_members = self.members_group.epoch.0 - Epoch::FIRST.0;
        let others = of_shards + self.timelines.raised_epochs;
        Epoch(Epoch::FIRST.0 + (of_members << SHARD_RECOVERY_BITS) + others)
    }

    /// The earliest epoch of the replicas from which `shard` may be recovered. Earlier replicas belong to a lost child
    /// with the same id.
    pub fn shard_origin(&self, shard: ShardId) -> Epoch {
        if !self.is_founded(shard) && !self.is_settling() {
            return Epoch::founding_in(self.members_group.epoch);
        }
        self.shard_epoch(shard)
            .origin()
            .max(self.settled_origin(shard))
    }

    /// The earliest epoch in which a replica of `shard` belongs to this cluster. If the map lacks the shard, that
    /// excludes all replicas from before the last recovery of the members group.
    pub fn shard_epoch(&self, shard: ShardId) -> Epoch {
        let unplaced = Epoch::inherited_in(self.members_group.epoch);
        self.placement(shard).map_or(unplaced, |it| it.epoch)
    }

    /// The next child of a recovered map, until the map founds it.
    pub fn unsettled_child(&self) -> Option<ShardId> {
        let (child, _) = self.next_child()?;
        self.shard_epoch(child).is_inherited().then_some(child)
    }

    /// The placed shards without the [unsettled child](Self::unsettled_child), which has no group yet.
    pub(crate) fn founded_shards(&self) -> impl Iterator<Item = ShardId> {
        self.placed_shards().filter(|shard| self.is_founded(*shard))
    }

    /// Whether `shard` is one of the [founded shards](Self::founded_shards).
    pub(crate) fn is_founded(&self, shard: ShardId) -> bool {
        self.recoverable_placement(shard).is_some()
    }

    /// The placement of a shard that may be recovered.
    pub fn recoverable_placement(&self, shard: ShardId) -> Option<&Placement> {
        self.placement(shard)
            .filter(|_| self.unsettled_child() != Some(shard))
    }

    /// Founds the unsettled child, whose parent was undecided in this `epoch` of the cluster.
    pub(super) fn found_child(
        &mut self,
        epoch: Epoch,
        child: ShardId,
        absent: &BTreeSet<NodeId>,
    ) -> MapReply {
        if epoch != self.cluster_epoch() || self.unsettled_child() != Some(child) {
            return MapReply::Invalid;
        }
        let placement = &mut self.shards[usize::from(child.0)];
        placement.epoch = Epoch::founding_in(self.members_group.epoch);
        self.choose_founders(child, absent);
        self.version += 1;
        MapReply::Ack
    }

    /// The epoch in which the map places a child.
    pub(super) fn child_epoch(&self) -> Epoch {
        if self.protocol < CLUSTER_EPOCHS {
            return Epoch::FIRST;
        }
        Epoch::inherited_in(self.members_group.epoch)
    }

    /// Gives up the next child after a recovery of the members group.
    pub(crate) fn unsettle_next_child(&mut self) {
        let epoch = self.child_epoch();
        let child = self.next_child().map(|(child, _)| usize::from(child.0));
        if let Some(placement) = child.and_then(|child| self.shards.get_mut(child))
            && placement.epoch < epoch
        {
            (placement.epoch, placement.survivor) = (epoch, NodeId::NONE);
        }
    }
}
