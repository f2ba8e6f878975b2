//! Replays the recoveries of earlier releases, which have kept the cluster's id.
//!
//! Such a recovery has restarted the members group first. The map was then *settling*, until each recovered shard had
//! told its splits. No node of this release proposes these changes.

use std::num::NonZeroU16;

use trandb_database::protocol::CLUSTER_EPOCHS;
use trandb_engine::ShardId;

use super::{ClusterMap, IncarnationId, MapReply};
use crate::{
    ids::{Epoch, NodeId},
    timeline::{Settlement, TimelineId},
};

impl ClusterMap {
    /// Starts an epoch of the members group from the replica of `survivor`.
    pub fn begin_epoch(&mut self, members_epoch: Epoch, survivor: NodeId) {
        if self.protocol >= CLUSTER_EPOCHS {
            // The map has forgotten the incarnation of a removed node.
            let incarnation = self.member(survivor).map(|member| member.incarnation);
            let next = TimelineId {
                members_epoch,
                survivor: incarnation.unwrap_or(IncarnationId(survivor.0.into())),
            };
            self.timelines.begin(self.cluster_epoch(), next);
            self.timelines.is_settling = true;
        }
        self.restart_members_group(members_epoch, survivor);
        self.unsettle_next_child();
    }

    /// Whether an earlier release has left its recovery unfinished. The nodes serve nothing until the next recovery.
    pub fn is_settling(&self) -> bool {
        self.timelines.is_settling
    }

    /// Ends the settling, if the map has the `epoch` and the `shards` that all shards have told.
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
            let last = &mut self.timelines.last_settlement;
            let previous = last.replace((shards.get(), settlement));
            self.timelines.final_settlements.extend(previous);
            self.version += 1;
        }
        MapReply::Ack
    }

    /// Takes the last settlement back.
    pub(super) fn unsettle(&mut self) -> MapReply {
        let count = self.shard_count().get();
        let last = &mut self.timelines.last_settlement;
        if last.take_if(|(at, _)| *at == count).is_some() {
            self.timelines.is_settling = true;
            self.version += 1;
        }
        MapReply::Ack
    }

    /// Raises the cluster's epoch, and leaves all groups as they are.
    pub(super) fn raise_epoch(&mut self) -> MapReply {
        self.timelines.raised_epochs += 1;
        self.version += 1;
        MapReply::Ack
    }

    /// The first epoch of `shard` after the last settlement without that shard.
    pub(super) fn settled_origin(&self, shard: ShardId) -> Epoch {
        let last = self.timelines.last_settlement.iter();
        let all = last.map(|(count, it)| (count, it));
        let all = all.chain(&self.timelines.final_settlements);
        all.filter(|(count, _)| **count <= shard.0)
            .map(|(_, it)| Epoch::founding_in(it.members_epoch))
            .fold(Epoch::FIRST, Epoch::max)
    }
}
