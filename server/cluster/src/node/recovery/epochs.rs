//! Moves the replicas of this node to the current epochs of their groups.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use trandb_engine::ShardId;

use crate::{
    group::{ChangeError, Group as _, RaftGroup, ReplicaId, Restart, StateMachine},
    ids::{Epoch, GroupId, NodeId},
    limits::PEER_REQUEST_TIMEOUT,
    node::{
        lifecycle::Lifecycle,
        names::group_list,
        replicas::{
            factory::ReplicaFactory,
            groups::Groups,
            replica::{Replica, delete_replica},
            slot::{Fence, ReplicaSlot},
        },
    },
};

/// Time between two checks for a new epoch.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Restarts the members group with this node as its only voter, unless the group has an
/// active leader or is in the new epoch already. Returns whether this node is the survivor.
///
/// The [`EpochFollower`] does the work, since the caller may be dropped halfway.
pub(in crate::node) async fn begin_members_epoch(groups: &Groups, restart: Restart) -> bool {
    let (members_group, epoch) = (groups.members_group(), restart.epoch);
    if members_group.status().leader_is_active || members_group.epoch() >= epoch {
        return false;
    }
    groups.requested_restart.send_replace(Some(restart));
    let deadline = Instant::now() + PEER_REQUEST_TIMEOUT;
    while groups.members_group().epoch() < epoch && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    groups.map(|map| {
        (
            map.members_placement().epoch,
            map.members_placement().survivor,
        )
    }) == (epoch, groups.node)
}

/// Moves the replicas of this node to the current epochs of their groups, until the node stops.
pub(in crate::node) struct EpochFollower {
    pub(in crate::node) groups: Arc<Groups>,
    pub(in crate::node) factory: Arc<ReplicaFactory>,
    pub(in crate::node) lifecycle: Arc<Lifecycle>,
}

impl EpochFollower {
    pub(in crate::node) async fn run(self) {
        while self.lifecycle.next_round(POLL_INTERVAL).await {
            self.groups.follow_map();
            self.update_members_group().await;
            let pending = pending_epochs(&self.groups);
            let own = pending
                .iter()
                .filter(|(.., survivor)| *survivor == self.groups.node);
            let groups = group_list(own.map(|(shard, ..)| GroupId::of_shard(*shard)));
            if !groups.is_empty() {
                tracing::error!(
                    groups,
                    "a group has lost its majority: restarting it from this node's replica"
                );
            }
            let mut discarded = Vec::new();
            for (shard, slot, epoch, survivor) in pending {
                let has_data = || slot.replica().is_some_and(|replica| replica.has_log());
                if survivor == self.groups.node {
                    self.restart_shard(shard, slot, epoch).await;
                } else if slot.latest_peer_epoch() >= epoch || !has_data() {
                    discarded.extend(slot.replica().map(|_| GroupId::of_shard(shard)));
                    self.discard_shard_replica(shard, slot, epoch).await;
                }
            }
            if !discarded.is_empty() {
                tracing::warn!(
                    groups = group_list(discarded),
                    "another node has restarted a group"
                );
            }
        }
    }

    async fn update_members_group(&self) {
        if let Some(restart) = self.groups.requested_restart.send_replace(None) {
            self.restart_members_group(restart).await;
        }
        let latest = self.groups.members_group.latest_peer_epoch();
        if latest > self.groups.members_group().epoch() {
            self.discard_members_replica(latest).await;
        }
    }

    async fn restart_members_group(&self, restart: Restart) {
        let groups = &self.groups;
        let fence = groups.members_group.fence().await;
        let old = groups.members_group();
        if old.status().leader_is_active || old.epoch() >= restart.epoch {
            return;
        }
        tracing::error!(
            groups = %GroupId::MEMBERS,
            "a group has lost its majority: restarting it from this node's replica"
        );
        let (factory, addr) = (&self.factory, &groups.info.peer_addr);
        let new = factory.restart_as_sole_voter(&old, restart, addr, &factory.plan);
        install(&fence, restart.epoch, new.await);
    }

    /// Replaces the replica of the members group after another node has restarted the group. The map
    /// stays available meanwhile.
    async fn discard_members_replica(&self, epoch: Epoch) {
        let groups = &self.groups;
        let fence = groups.members_group.fence().await;
        let old = groups.members_group();
        if old.epoch() >= epoch {
            return;
        }
        tracing::warn!(groups = %GroupId::MEMBERS, "another node has restarted a group");
        groups.adopt_map(groups.map(Clone::clone));
        old.shutdown().await;
        let new = self.factory.start_members_group(epoch, groups.node).await;
        install(&fence, epoch, new);
    }

    /// Restarts a shard with this node as its only voter.
    async fn restart_shard(&self, shard: ShardId, slot: &ReplicaSlot<Replica>, epoch: Epoch) {
        let fence = slot.fence().await;
        let origin = self.groups.map(|map| map.shard_origin(shard));
        let new = match slot.replica() {
            Some(old) if old.has_log() && old.epoch() >= origin => {
                let (factory, addr) = (&self.factory, &self.groups.info.peer_addr);
                factory
                    .restart_as_sole_voter(
                        &old,
                        Restart::in_epoch(epoch),
                        addr,
                        &factory.plan.config,
                    )
                    .await
            }
            old => {
                if let Some(old) = old {
                    delete_replica(&old).await;
                }
                self.start_empty_shard(shard, epoch).await
            }
        };
        install(&fence, epoch, new);
    }

    async fn start_empty_shard(
        &self,
        shard: ShardId,
        epoch: Epoch,
    ) -> Result<RaftGroup<Replica>, ChangeError> {
        let node = self.groups.node;
        let id = ReplicaId::first(node);
        let new = self.factory.start_shard(shard, epoch, id).await?;
        let voter = (node, self.groups.info.peer_addr.clone());
        new.initialize([voter].into()).await?;
        Ok(new)
    }

    /// Deletes the replica of a shard that another node has restarted.
    async fn discard_shard_replica(
        &self,
        shard: ShardId,
        slot: &ReplicaSlot<Replica>,
        epoch: Epoch,
    ) {
        let fence = slot.fence().await;
        if slot.epoch() >= epoch {
            return;
        }
        let old = slot.replica();
        fence.replace(epoch, None);
        if let Some(old) = old {
            delete_replica(&old).await;
        }
        if let Some(store) = self.factory.store(GroupId::of_shard(shard)) {
            store.delete_replica(epoch);
        }
    }
}

/// Puts a new replica into its slot.
fn install<S: StateMachine>(
    fence: &Fence<'_, S>,
    epoch: Epoch,
    new: Result<RaftGroup<S>, ChangeError>,
) {
    match new {
        Ok(new) => fence.replace(epoch, Some(new)),
        // Unexpected: the first replica has started with the same settings.
        Err(error) => tracing::error!(%error, "cannot restart a replica"),
    }
}

/// The shards whose slots are behind the cluster map, each with its epoch and survivor.
fn pending_epochs(groups: &Groups) -> Vec<(ShardId, &ReplicaSlot<Replica>, Epoch, NodeId)> {
    groups.map(|map| {
        let shards = groups.shards().filter_map(|(shard, slot)| {
            let placement = map.placement(shard)?;
            let is_behind = slot.epoch() < placement.epoch;
            is_behind.then_some((shard, slot, placement.epoch, placement.survivor))
        });
        shards.collect()
    })
}
