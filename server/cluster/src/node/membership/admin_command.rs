//! Operator commands between nodes, and their responses.

use std::{
    collections::BTreeSet,
    num::{NonZeroU8, NonZeroU16},
};

use serde::{Deserialize, Serialize};
use trandb_common::Partitioning;
use trandb_database::{cluster_admin::AdminError, protocol::ProtocolVersion};
use trandb_engine::ShardId;

use crate::{
    ids::{Epoch, NodeId},
    transport::Address,
};

/// An operator's command, run by the leader of the group that it concerns.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum AdminCommand {
    /// Removes the member with this name. The leader resolves the name, since its map is the
    /// newest.
    RemoveMember(String),
    /// Transfers the leadership of a shard, or of the members group if `shard` is `None`.
    TransferLeadership { shard: Option<ShardId>, to: NodeId },
    /// Restarts a shard in `epoch` from the replica of `survivor` alone.
    RecoverShard {
        shard: ShardId,
        epoch: Epoch,
        survivor: NodeId,
    },
    /// Sets the number of replicas of each shard.
    SetReplicas(NonZeroU8),
    /// Sets the number of shards that splits are to reach.
    Reshard(NonZeroU16),
    /// Records that splits have led to this number of shards. The leader of a parent sends it.
    RecordShards(NonZeroU16),
    /// Like [`Reshard`](Self::Reshard), with the patterns of partitions.
    ReshardPartitioned(NonZeroU16, Partitioning),
    /// Like [`RecordShards`](Self::RecordShards), for splits by these patterns.
    RecordPartitionedShards(NonZeroU16, Partitioning),
    /// Sets the zone whose members should lead. An empty one ends the preference.
    SetLeaderZone(String),
    /// Like [`RecordPartitionedShards`](Self::RecordPartitionedShards), for splits that were seen in this epoch of the
    /// cluster. The earlier commands stand for the first epoch.
    RecordShardsIn(Epoch, NonZeroU16, Partitioning),
    /// Raises the protocol for a recovery, whatever the members offer. Each member must be among these nodes, which
    /// speak the version or are dead.
    RaiseProtocol(ProtocolVersion, BTreeSet<NodeId>),
    /// Marks a member as dead, which an operator has named in a recovery. Needs version 13.
    DeclareDead(NodeId),
    /// Lets a map of version 13 settle again.
    Unsettle,
    /// Records a recovery that has restarted no group. Needs version 13.
    RaiseEpoch,
}

/// The response to an [`AdminCommand`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AdminReply {
    Done,
    Failed(AdminError),
    /// Carries the leader, if the node knows it.
    NotLeader(Option<Address>),
}
