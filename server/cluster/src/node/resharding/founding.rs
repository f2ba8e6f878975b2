//! Starts the group of the next child, if this node is one of its founders.
//!
//! Every founder writes the same first membership, so the group works as soon as a majority of them does. A founder that
//! comes late gets its replica, with that membership, at the first message of another one.

use std::collections::BTreeMap;

use trandb_engine::ShardId;

use super::{POLL_INTERVAL, Resharder};
use crate::{
    group::{Group as _, ReplicaId},
    ids::{Epoch, NodeId},
};

impl Resharder {
    pub(super) async fn found_children(&self) {
        while self.next_round(POLL_INTERVAL).await {
            let next = self.groups.map(|map| {
                map.next_child()
                    .map(|(child, founders)| (child, founders.clone()))
            });
            if let Some((child, founders)) =
                next.filter(|(_, founders)| founders.contains_key(&self.groups.node))
            {
                self.found(child, founders).await;
            }
        }
    }

    async fn found(&self, child: ShardId, founders: BTreeMap<NodeId, String>) {
        let (Some(slot), id) = (self.groups.slot(child), ReplicaId::first(self.groups.node)) else {
            return;
        };
        if slot.is_unused() {
            let fence = slot.fence().await;
            if slot.is_unused() && !self.admin.local_shards.lifecycle.is_stopping() {
                match self.factory.start_shard(child, Epoch::FIRST, id).await {
                    Ok(replica) => {
                        // Initialize the replica before any message can reach it. After a vote it could not write the
                        // membership.
                        let _ = replica.initialize(founders).await;
                        return fence.replace(Epoch::FIRST, Some(replica));
                    }
                    // Unexpected: the members group has started with the same settings.
                    Err(error) => tracing::error!(shard = %child, %error, "cannot start a replica"),
                }
            }
        }
        // A crash may have left an empty log on the disk.
        if let Some(replica) = slot.current_replica()
            && (replica.id(), replica.epoch(), replica.last_position()) == (id, Epoch::FIRST, None)
        {
            let _ = replica.initialize(founders).await;
        }
    }
}
