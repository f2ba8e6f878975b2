//! The epochs by which the map tells the recovered cluster from all that preceded the recovery.
//!
//! A recovered map does not know whether the lost majority has completed a further split. So it places each child in an
//! [inherited](Epoch::is_inherited) epoch, in which no replica runs, and the parent settles the question. If the parent
//! has decided the split, the map records it, and the child is recovered from its earlier replicas. Otherwise the map
//! founds the child anew, and the earlier replicas [never count again](Epoch::origin).

use std::{collections::BTreeSet, num::NonZeroU16};

use trandb_database::protocol::CLUSTER_EPOCHS;
use trandb_engine::ShardId;

use super::{ClusterMap, IncarnationId, MapReply, Placement};
use crate::{
    ids::{Epoch, NodeId},
    timeline::{History, Settlement, TimelineId},
};

/// The bits of the cluster's epoch that count all other recoveries than those of the members group, whose epoch lies
/// above them.
const SHARD_RECOVERY_BITS: u32 = 44;

impl ClusterMap {
    /// The epoch of the whole cluster. It grows with each recovery of any group, and with each
    /// [`RaiseEpoch`](super::MapCommand::RaiseEpoch).
    pub fn cluster_epoch(&self) -> Epoch {
        let recovered = self.shards.iter().filter(|it| it.survivor != NodeId::NONE);
        let of_shards: u64 = recovered.map(|placement| placement.epoch.0).sum();
        let of_members = self.members_group.epoch.0 - Epoch::FIRST.0;
        let others = of_shards + self.timelines.raised_epochs;
        Epoch(Epoch::FIRST.0 + (of_members << SHARD_RECOVERY_BITS) + others)
    }

    /// Raises the cluster's epoch, and leaves all groups as they are.
    pub(super) fn raise_epoch(&mut self) -> MapReply {
        self.timelines.raised_epochs += 1;
        self.version += 1;
        MapReply::Ack
    }

    /// The recoveries that have led to this map.
    pub fn history(&self) -> History {
        let epoch = self.cluster_epoch();
        if epoch == Epoch::FIRST {
            return History::default();
        }
        self.timelines
            .history(epoch, self.protocol >= CLUSTER_EPOCHS)
    }

    /// The epoch of the members group after its last recovery before [version 13](CLUSTER_EPOCHS), if there was one.
    /// Such a recovery has begun no timeline.
    pub(crate) fn unrecorded_recovery(&self) -> Option<Epoch> {
        let epoch = match self.timelines.first_end() {
            None => self.members_group.epoch,
            Some(end) if end.timeline == TimelineId::default() => {
                Epoch(Epoch::FIRST.0 + (end.epoch.0 >> SHARD_RECOVERY_BITS))
            }
            Some(_) => return None,
        };
        (epoch > Epoch::FIRST).then_some(epoch)
    }

    /// Whether the children among `shards` are harmless, at a node that has missed an [unrecorded
    /// recovery](Self::unrecorded_recovery). The map must have recorded each child, in an epoch that outdates the
    /// replicas of a lost child.
    pub(crate) fn accounts_for_children(&self, shards: impl Iterator<Item = ShardId>) -> bool {
        let mut children = shards.filter(|shard| shard.0 >= self.plan.config.shards.get());
        children.all(|child| {
            child.0 < self.shard_count().get() && self.shard_epoch(child) > Epoch::FIRST
        })
    }

    /// Ends the present timeline, before the members group enters `members_epoch`.
    pub(super) fn begin_timeline(&mut self, members_epoch: Epoch, survivor: NodeId) {
        if self.protocol >= CLUSTER_EPOCHS {
            // The map has forgotten the incarnation of a removed node.
            let incarnation = self.member(survivor).map(|member| member.incarnation);
            let next = TimelineId {
                members_epoch,
                survivor: incarnation.unwrap_or(IncarnationId(survivor.0.into())),
            };
            self.timelines.begin(self.cluster_epoch(), next);
        }
    }

    /// Whether the map was recovered, and some shard has yet to tell its splits.
    ///
    /// Shards split in a fixed order, so one shard can prove a split that another one has lost. That other shard then
    /// gives up half of its keys. So no recovered shard serves a client, or deletes those keys, until the map has
    /// settled.
    pub fn is_settling(&self) -> bool {
        self.timelines.is_settling
    }

    /// Ends the [settling](Self::is_settling), if the map has the `epoch` and the `shards` that all shards have told.
    pub(super) fn settle(&mut self, epoch: Epoch, shards: NonZeroU16) -> MapReply {
        if (epoch, shards) != (self.cluster_epoch(), self.shard_count()) {
            return MapReply::Invalid;
        }
        if std::mem::take(&mut self.timelines.is_settling) {
            let told = self.shards.iter().take(shards.get().into());
            let settlement = Settlement {
                members_epoch: self.members_group.epoch,
                shard_epochs: told.map(|it| it.epoch).collect(),
            };
            self.timelines.settle(shards.get(), settlement);
            self.version += 1;
        }
        MapReply::Ack
    }

    /// Whether a recovery has undone a split of a replica of `shard` in `epoch`, which proves `proven_count` shards.
    pub(crate) fn has_undone(&self, shard: ShardId, epoch: Epoch, proven_count: u16) -> bool {
        let mut without_the_split = self.timelines.settlements_below(proven_count);
        without_the_split.any(|it| it.follows(shard, epoch))
    }

    /// Whether nothing builds on the last settlement: no child that was founded since, and none of these `replicas`.
    pub(crate) fn may_unsettle(
        &self,
        mut replicas: impl Iterator<Item = (ShardId, Epoch)>,
    ) -> bool {
        let Some((count, ref last)) = self.timelines.last_settlement else {
            return false;
        };
        self.founded_shards().all(|shard| shard.0 < count)
            && replicas.all(|(shard, epoch)| {
                let is_lost_child =
                    shard.0 >= count && epoch < Epoch::founding_in(last.members_epoch);
                is_lost_child || last.follows(shard, epoch)
            })
    }

    /// Takes the last settlement back.
    pub(crate) fn unsettle(&mut self) -> MapReply {
        let count = self.shard_count().get();
        if self
            .timelines
            .last_settlement
            .take_if(|(at, _)| *at == count)
            .is_some()
        {
            self.timelines.is_settling = true;
            self.version += 1;
        }
        MapReply::Ack
    }

    /// The earliest epoch of the replicas from which `shard` may be recovered. If the map has settled without the shard,
    /// the replicas from before that belong to a lost child with the same id.
    pub fn shard_origin(&self, shard: ShardId) -> Epoch {
        let without_it = self.timelines.settlements_below(shard.0 + 1);
        let earliest = without_it.map(|it| Epoch::founding_in(it.members_epoch));
        earliest.fold(self.shard_epoch(shard).origin(), Epoch::max)
    }

    /// The earliest epoch in which a replica of `shard` belongs to this cluster. If the map lacks the shard, that
    /// excludes all replicas from before the last recovery of the members group.
    pub fn shard_epoch(&self, shard: ShardId) -> Epoch {
        let unplaced = Epoch::inherited_in(self.members_group.epoch);
        self.placement(shard).map_or(unplaced, |it| it.epoch)
    }

    /// The next child of a recovered map, until the map founds it or records its split.
    pub fn unsettled_child(&self) -> Option<ShardId> {
        let (child, _) = self.next_child()?;
        self.shard_epoch(child).is_inherited().then_some(child)
    }

    /// Whether a child waits for its recovery.
    pub fn has_inherited_child(&self) -> bool {
        self.founded_shards()
            .any(|shard| self.shard_epoch(shard).is_inherited())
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

    /// Unsettles the next child after a recovery of the members group. The lost majority may have
    /// completed the child, and split it further.
    pub(super) fn unsettle_next_child(&mut self) {
        let epoch = self.child_epoch();
        let child = self.next_child().map(|(child, _)| usize::from(child.0));
        if let Some(placement) = child.and_then(|child| self.shards.get_mut(child))
            && placement.epoch < epoch
        {
            (placement.epoch, placement.survivor) = (epoch, NodeId::NONE);
        }
    }
}
