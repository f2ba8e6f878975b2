//! Restarts the groups whose survivor is this node, and moves its empty slots to the current epochs.
//!
//! The other outdated replicas stay until they are [succeeded](crate::node::replicas::creation) or
//! [retired](crate::node::replicas::retirement).

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use trandb_database::task::run_blocking;
use trandb_engine::ShardId;

use super::summaries::proven_count;
use crate::{
    cluster_map::ClusterMap,
    group::{ChangeError, Group as _, RaftGroup, ReplicaId, Restart, StateMachine},
    ids::{Epoch, GroupId, NodeId},
    limits::PEER_REQUEST_TIMEOUT,
    node::{
        disk::NodeDisk,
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

/// Time between two attempts to store a map.
const STORE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Restarts the members group with this node as its only voter, unless the group has an
/// active leader or is in the new epoch already. Returns whether this node is the survivor.
///
/// The [`EpochFollower`] does the work, since the caller may be dropped halfway.
pub(in crate::node) async fn begin_members_epoch(groups: &Groups, restart: Restart) -> bool {
    let epoch = restart.epoch;
    if !may_begin(groups, epoch) {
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

/// The fetched map, if it has a recovery that this node's replica of the members group lacks.
///
/// Clients may have been served under that map, so the next recovery of the members group continues from it. Otherwise
/// that recovery continues from the replica.
pub(super) fn unreplicated_recovery(groups: &Groups) -> Option<ClusterMap> {
    let replicated = groups.members_group().read_with(ClusterMap::cluster_epoch);
    groups.map(|map| (map.cluster_epoch() > replicated).then(|| map.clone()))
}

fn may_begin(groups: &Groups, epoch: Epoch) -> bool {
    let known = groups.map(|map| map.members_placement().epoch);
    !groups.has_members_leader() && epoch > known.max(groups.members_group().epoch())
}

/// Follows the epochs of the cluster map, until the node stops.
pub(in crate::node) struct EpochFollower {
    pub(in crate::node) groups: Arc<Groups>,
    pub(in crate::node) factory: Arc<ReplicaFactory>,
    pub(in crate::node) lifecycle: Arc<Lifecycle>,
    pub(in crate::node) disk: Option<Arc<NodeDisk>>,
}

impl EpochFollower {
    pub(in crate::node) async fn run(self) {
        let mut known = Vec::new();
        while self.lifecycle.next_round(POLL_INTERVAL).await {
            self.groups.follow_map();
            if let Some(restart) = self.groups.requested_restart.send_replace(None) {
                self.restart_members_group(restart).await;
            }
            let pending = pending_epochs(&self.groups);
            self.log_recoveries(pending.iter().filter(|it| !known.contains(*it)));
            for &(shard, epoch, survivor) in &pending {
                let Some(slot) = self.groups.slot(shard) else {
                    continue;
                };
                if survivor == self.groups.node {
                    if self.store_epoch(shard, epoch).await {
                        self.restart_shard(shard, slot, epoch).await;
                    }
                } else if !has_data(slot) {
                    self.advance_empty_slot(shard, slot, epoch).await;
                }
            }
            known = pending;
        }
    }

    fn log_recoveries<'a>(&self, new: impl Iterator<Item = &'a PendingEpoch>) {
        let (mut own, mut others) = (Vec::new(), Vec::new());
        for &(shard, _, survivor) in new {
            if survivor == self.groups.node {
                own.push(GroupId::of_shard(shard));
            } else if survivor != NodeId::NONE && self.groups.slot(shard).is_some_and(has_data) {
                others.push(GroupId::of_shard(shard));
            }
        }
        if !own.is_empty() {
            tracing::error!(
                groups = group_list(own),
                "a group has lost its majority: restarting it from this node's replica"
            );
        }
        if !others.is_empty() {
            tracing::warn!(
                groups = group_list(others),
                "another node has restarted a group"
            );
        }
    }

    async fn restart_members_group(&self, restart: Restart) {
        let groups = &self.groups;
        let fence = groups.members_group.fence().await;
        let old = groups.members_group();
        if !may_begin(groups, restart.epoch) {
            return;
        }
        tracing::error!(
            groups = %GroupId::MEMBERS,
            "a group has lost its majority: restarting it from this node's replica"
        );
        let (factory, addr) = (&self.factory, &groups.info.peer_addr);
        // An earlier release could not read the record.
        let newer = unreplicated_recovery(groups).filter(|_| restart.protocol.is_some());
        let new = factory.restart_as_sole_voter(&old, restart, addr, newer, &factory.plan);
        install(&fence, restart.epoch, new.await);
    }

    /// Stores the map, unless the directory has one with this `epoch` of `shard`. After a crash, the node must still tell
    /// returning nodes of that epoch. Returns `false` if the disk refuses.
    async fn store_epoch(&self, shard: ShardId, epoch: Epoch) -> bool {
        let Some(disk) = self.disk.clone() else {
            return true;
        };
        if self.groups.stored_epoch(shard) >= epoch || disk.fetched_epoch(shard) >= Some(epoch) {
            return true;
        }
        let map = self.groups.map(Clone::clone);
        let Err(error) = run_blocking(move || disk.store_fetched_map(map)).await else {
            return true;
        };
        tracing::error!(%error, "a recovered shard stays down until this node can store the cluster map");
        self.lifecycle.next_round(STORE_RETRY_INTERVAL).await;
        false
    }

    /// Restarts a shard with this node as its only voter.
    async fn restart_shard(&self, shard: ShardId, slot: &ReplicaSlot<Replica>, epoch: Epoch) {
        let fence = slot.fence().await;
        let origin = self.groups.map(|map| map.shard_origin(shard));
        let is_undone = |old: &RaftGroup<Replica>| {
            let proven_count = proven_count(&self.groups, shard, old);
            self.groups
                .map(|map| map.has_undone(shard, old.epoch(), proven_count))
        };
        let new = match slot.replica() {
            Some(old) if old.has_log() && old.epoch() >= origin && !is_undone(&old) => {
                let (factory, addr) = (&self.factory, &self.groups.info.peer_addr);
                factory
                    .restart_as_sole_voter(
                        &old,
                        Restart::in_epoch(epoch),
                        addr,
                        None,
                        &factory.plan.config,
                    )
                    .await
            }
            old => {
                if let Some(old) = old {
                    if !self.groups.keep_checkpoint(&old).await {
                        return;
                    }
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

    /// Moves a slot without data to the epoch in which another node has restarted its shard.
    async fn advance_empty_slot(&self, shard: ShardId, slot: &ReplicaSlot<Replica>, epoch: Epoch) {
        let fence = slot.fence().await;
        if slot.epoch() >= epoch || has_data(slot) {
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

fn has_data(slot: &ReplicaSlot<Replica>) -> bool {
    slot.replica().is_some_and(|replica| replica.has_log())
}

/// A shard whose slot is behind the cluster map, with its epoch and survivor there.
type PendingEpoch = (ShardId, Epoch, NodeId);

fn pending_epochs(groups: &Groups) -> Vec<PendingEpoch> {
    groups.map(|map| {
        let shards = groups.shards().filter_map(|(shard, slot)| {
            let placement = map.placement(shard)?;
            let is_behind = slot.epoch() < placement.epoch;
            is_behind.then_some((shard, placement.epoch, placement.survivor))
        });
        shards.collect()
    })
}
