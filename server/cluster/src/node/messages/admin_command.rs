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
    TransferLeadership {
        shard: Option<ShardId>,
        to: NodeId,
    },
    /// A step of an earlier release's recovery, which is refused. So are the last four variants.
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
    RaiseProtocol(ProtocolVersion, BTreeSet<NodeId>),
    DeclareDead(NodeId),
    Unsettle,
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
