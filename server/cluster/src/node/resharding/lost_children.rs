//! Deletes the replicas of *lost children*: shards whose splits a recovery has undone.
//!
//! Such a shard has no group, so its replica is [outdated](crate::cluster_map::ClusterMap::shard_epoch), and no leader
//! will ever retire it. The replica is kept while the cluster may still need it: the recovery may have lost only the
//! map's record of the split, and not the parent's decision. A further recovery may also fall back to a parent that has
//! split.

use trandb_engine::ShardId;

use super::{Resharder, is_undecided};
use crate::{
    ids::GroupId,
    node::{
        names::group_list,
        recovery::may_delete_spare,
        replicas::{
            catch_up::has_current_map,
            replica::{Replica, delete_replica},
            slot::ReplicaSlot,
        },
    },
};

impl Resharder {
    pub(super) async fn delete_lost_children(&self) {
        let groups = &self.groups;
        let (peers, health) = (&self.admin.peers, &self.admin.local_shards.health);
        let founded = groups.map(|map| map.founded_shards().count());
        let others = groups.shards().skip(founded);
        let outdated: Vec<_> = others.filter(|(_, it)| it.has_outdated_state()).collect();
        // An evicted node gets no further replicas, so its map has all shards that it may hold.
        if outdated.is_empty()
            || !(groups.is_evicted() || has_current_map(groups, peers).await)
            || !may_delete_spare(groups, peers, health, groups.layout.get().shards()).await
        {
            return;
        }
        let mut deleted = Vec::new();
        for (child, slot) in outdated {
            if !is_undecided(groups, &self.router, child).await
                || !self.reset_slot(child, slot).await
            {
                break;
            }
            deleted.push(GroupId::of_shard(child));
        }
        if !deleted.is_empty() {
            tracing::warn!(
                groups = group_list(deleted),
                "a recovery has undone a split: deleted this node's replica of the new shard"
            );
        }
    }

    /// Deletes all traces of the child, so that a later split can found it again. Returns `false` if the map has
    /// founded the child meanwhile, or if the checkpoint fails.
    async fn reset_slot(&self, child: ShardId, slot: &ReplicaSlot<Replica>) -> bool {
        if let Some(outdated) = slot.replica()
            && !self.groups.keep_checkpoint(&outdated).await
        {
            return false;
        }
        let fence = slot.fence().await;
        if self.groups.map(|map| map.is_founded(child)) {
            return false;
        }
        let replica = slot.replica();
        fence.reset();
        if let Some(replica) = replica {
            delete_replica(&replica).await;
        }
        if let Some(store) = self.factory.store(GroupId::of_shard(child)) {
            store.reset();
        }
        true
    }
}
