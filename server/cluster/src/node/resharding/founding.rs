//! Starts the group of the next child, if this node is one of its founders.
//!
//! Every founder writes the same first membership, so the group works as soon as a majority of them does. A founder that
//! comes late gets its replica, with that membership, at the first message of another one.
//!
//! After a recovery of the members group the child begins in a later epoch, and replaces the outdated replicas of an
//! earlier child. The map gives it that epoch once the parent confirms that it has not given its keys to the earlier child.
//! Every shard must also have a second copy by then, so that no further recovery needs the earlier child.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use trandb_engine::ShardId;

use super::{POLL_INTERVAL, Resharder, is_undecided, parents::learn_splits};
use crate::{
    cluster_map::{ClusterMap, MapCommand},
    group::{Group as _, ReplicaId},
    ids::{Epoch, NodeId},
    node::{
        recovery::{find_kept_splits, find_sole_copy},
        replicas::replica::delete_replica,
    },
};

impl Resharder {
    pub(super) async fn found_children(&self) {
        while self.next_round(POLL_INTERVAL).await {
            self.settle_map().await;
            self.delete_lost_children().await;
            self.settle_next_child().await;
            let next = self.groups.map(|map| {
                let (child, founders) = map.next_child()?;
                let epoch = map.shard_epoch(child);
                (epoch.is_founding() && founders.contains_key(&self.groups.node))
                    .then(|| (child, epoch, founders.clone()))
            });
            if let Some((child, epoch, founders)) = next
                && epoch <= self.groups.stored_epoch(child)
            {
                self.found(child, epoch, founders).await;
            }
        }
    }

    /// Asks each shard for its splits, if this node leads the members group and the map [is
    /// settling](ClusterMap::is_settling).
    async fn settle_map(&self) {
        let groups = &self.groups;
        if !groups.map(ClusterMap::is_settling) || !groups.members_group().is_leader() {
            return;
        }
        let before @ (epoch, layout) = groups.layout.with_epoch();
        let told = join_all(
            layout
                .shards()
                .map(|shard| learn_splits(&self.router, shard)),
        )
        .await;
        if told.contains(&false) {
            return;
        }
        let command = match find_kept_splits(groups, &self.admin.peers, layout).await {
            // The following child gets its founders only when it is founded.
            Some((count, patterns)) => {
                MapCommand::RecordShardsIn(epoch, count, BTreeSet::new(), patterns)
            }
            None => MapCommand::Settle(epoch, layout.count()),
        };
        if groups.layout.with_epoch() == before {
            // After an error the next round tries again.
            let _ = groups.propose_map_change(command).await;
        }
    }

    /// Asks the parent of an unsettled child, if this node leads the members group. A decided split then gets recorded
    /// like any other that this node learns of.
    async fn settle_next_child(&self) {
        let epoch = self.groups.map(ClusterMap::cluster_epoch);
        if let Some(child) = self.groups.map(ClusterMap::unsettled_child)
            && self.groups.members_group().is_leader()
            && is_undecided(&self.groups, &self.router, child).await
            && self.sole_copy().await.is_none()
        {
            let absent = self.admin.absent_members().await.unwrap_or_default();
            let found = MapCommand::FoundChild(epoch, child, absent);
            // After an error the next round tries again.
            let _ = self.groups.propose_map_change(found).await;
        }
    }

    /// A shard for whose second copy an unsettled child waits.
    pub(super) async fn sole_copy(&self) -> Option<ShardId> {
        self.groups.map(ClusterMap::unsettled_child)?;
        let shards = self.groups.layout.get().shards();
        find_sole_copy(&self.groups, &self.admin.peers, shards).await
    }

    async fn found(&self, child: ShardId, epoch: Epoch, founders: BTreeMap<NodeId, String>) {
        let (Some(slot), id) = (self.groups.slot(child), ReplicaId::first(self.groups.node)) else {
            return;
        };
        if slot.is_unused_in(epoch) {
            if let Some(outdated) = slot.replica()
                && !self.groups.keep_checkpoint(&outdated).await
            {
                return;
            }
            let fence = slot.fence().await;
            if slot.is_unused_in(epoch) && !self.admin.local_shards.lifecycle.is_stopping() {
                if let Some(outdated) = slot.replica() {
                    fence.replace(epoch, None);
                    delete_replica(&outdated).await;
                }
                match self.factory.start_shard(child, epoch, id).await {
                    Ok(replica) => {
                        // Initialize the replica before any message can reach it. After a vote it could not write the
                        // membership.
                        let _ = replica.initialize(founders).await;
                        return fence.replace(epoch, Some(replica));
                    }
                    // Unexpected: the members group has started with the same settings.
                    Err(error) => tracing::error!(shard = %child, %error, "cannot start a replica"),
                }
            }
        }
        // A crash may have left an empty log on the disk.
        if let Some(replica) = slot.current_replica()
            && (replica.id(), replica.epoch(), replica.last_position()) == (id, epoch, None)
        {
            let _ = replica.initialize(founders).await;
        }
    }
}
