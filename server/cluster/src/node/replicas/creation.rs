//! Creates the replicas that leaders add to this node.
//!
//! A leader adds a replica to its group's membership and then sends it the log. The first message
//! creates the replica. A separate task does so, because the handler of the message may be dropped
//! halfway, and a slot must not keep a replica that has stopped.

use std::{collections::BTreeMap, sync::Arc};

use tokio::sync::{mpsc, oneshot};
use trandb_engine::ShardId;

use super::{
    factory::ReplicaFactory,
    groups::Groups,
    replica::{Replica, delete_replica},
    slot::Lookup,
};
use crate::{
    group::{LogPosition, RaftGroup, ReplicaId, target_created},
    ids::{Epoch, NodeId},
    limits::PENDING_CREATIONS_MAX,
    node::lifecycle::Lifecycle,
    transport::{Refusal, Request},
};

/// A message that waits for the creation of its replica.
pub(crate) struct CreationRequest {
    shard: ShardId,
    epoch: Epoch,
    /// See [`ReplicaId::created`].
    created: LogPosition,
    replica: oneshot::Sender<Result<RaftGroup<Replica>, Refusal>>,
}

/// Queue of the [`ReplicaCreator`].
pub(crate) type CreationSender = mpsc::Sender<CreationRequest>;

/// Creates the queue of the [`ReplicaCreator`].
pub(crate) fn channel() -> (CreationSender, mpsc::Receiver<CreationRequest>) {
    mpsc::channel(PENDING_CREATIONS_MAX)
}

/// Finds the replica of `shard` that a message is addressed to. Waits for its creation if a leader
/// has just added it.
///
/// # Errors
///
/// This node does not hold that replica, or no longer.
pub(crate) async fn find_or_create_replica(
    groups: &Groups,
    creations: &CreationSender,
    shard: ShardId,
    request: &Request,
) -> Result<RaftGroup<Replica>, Refusal> {
    let slot = groups.slot(shard).ok_or(Refusal::UnknownGroup)?;
    let created = target_created(request).ok_or(Refusal::Malformed)?;
    if let Lookup::Found(replica) = slot.look_up(request.epoch, created)? {
        return Ok(replica);
    }
    let (replica, created_replica) = oneshot::channel();
    let creation = CreationRequest {
        shard,
        epoch: request.epoch,
        created,
        replica,
    };
    let queued = creations.try_send(creation);
    queued.map_err(|_| Refusal::Busy)?;
    created_replica.await.map_err(|_| Refusal::ShuttingDown)?
}

/// Creates the requested replicas, one after another.
pub(crate) struct ReplicaCreator {
    pub(crate) groups: Arc<Groups>,
    pub(crate) factory: Arc<ReplicaFactory>,
    pub(crate) lifecycle: Arc<Lifecycle>,
}

impl ReplicaCreator {
    /// Runs until all senders of the queue are dropped.
    pub(crate) async fn run(self, mut queue: mpsc::Receiver<CreationRequest>) {
        while let Some(creation) = queue.recv().await {
            let replica = self.create_replica(&creation).await;
            // The handler of the message may have been dropped.
            let _ = creation.replica.send(replica);
        }
    }

    /// Creates a replica in the place of an earlier one. That one is no longer a member: a leader
    /// only adds a replica to a node that has none in the committed membership.
    async fn create_replica(
        &self,
        creation: &CreationRequest,
    ) -> Result<RaftGroup<Replica>, Refusal> {
        let (shard, epoch, created) = (creation.shard, creation.epoch, creation.created);
        let slot = self.groups.slot(shard).ok_or(Refusal::UnknownGroup)?;
        let fence = slot.fence().await;
        if self.lifecycle.is_stopping() {
            return Err(Refusal::ShuttingDown);
        }
        // Another message may have created it meanwhile.
        if let Lookup::Found(replica) = fence.addressee(epoch, created)? {
            return Ok(replica);
        }
        let node = self.groups.node;
        let id = ReplicaId { node, created };
        let founders = self.founders(shard, epoch, id)?;
        if let Some(earlier) = slot.replica() {
            fence.replace(epoch, None);
            delete_replica(&earlier).await;
        }
        let replica = match &founders {
            Some(founders) => {
                self.factory
                    .start_founder(shard, epoch, node, founders)
                    .await
            }
            None => self.factory.start_shard(shard, epoch, id).await,
        };
        let replica = replica.map_err(|error| {
            // Unexpected: the members group has started with the same settings.
            tracing::error!(%shard, %error, "cannot start a replica");
            Refusal::ShuttingDown
        })?;
        fence.replace(epoch, Some(replica.clone()));
        tracing::debug!(%shard, "replica created");
        Ok(replica)
    }

    /// Returns the founders of `shard` if it is the next child of a resharding, and the replica `id` is one of them.
    ///
    /// A founder must have their membership before it votes. Otherwise the only log with the membership could be that of
    /// the candidate, and after its loss no replica could begin an election.
    ///
    /// # Errors
    ///
    /// The replica is a founder, and this node's cluster map lacks the child so far.
    fn founders(
        &self,
        shard: ShardId,
        epoch: Epoch,
        id: ReplicaId,
    ) -> Result<Option<BTreeMap<NodeId, String>>, Refusal> {
        if !epoch.is_founding() || id != ReplicaId::first(id.node) {
            return Ok(None);
        }
        self.groups.map(|map| match map.next_child() {
            Some((child, founders)) if child == shard && founders.contains_key(&id.node) => {
                Ok(Some(founders.clone()))
            }
            _ if map.placed_shards().any(|placed| placed == shard) => Ok(None),
            _ => Err(Refusal::Busy),
        })
    }
}
