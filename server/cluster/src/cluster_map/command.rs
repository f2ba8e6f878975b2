//! The commands of the cluster map, and their replies.

use std::{
    collections::BTreeSet,
    num::{NonZeroU8, NonZeroU16},
};

use serde::{Deserialize, Serialize};
use trandb_common::Partitioning;
use trandb_database::protocol::{ProtocolVersion, VersionRange};
use trandb_engine::ShardId;

use super::{IncarnationId, NodeInfo};
use crate::{
    group::LogPosition,
    ids::{Epoch, NodeId},
};

/// A change of the map.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MapCommand {
    /// Assigns a node id to a process that has started.
    Register(Registration),
    /// Before version 14: marks a node that shuts down as planned.
    Leave {
        /// The node.
        node: NodeId,
    },
    /// Marks an unresponsive node as dead, or a responsive one as up again.
    SetLiveness {
        /// The node.
        node: NodeId,
        /// Whether it is dead.
        dead: bool,
    },
    /// Removes a member; other nodes take over its replicas.
    Remove {
        /// The node. The command changes nothing if its name has a new owner.
        node: NodeId,
    },
    /// Continues a shard that has lost its quorum with a single replica.
    Recover {
        /// The shard.
        shard: ShardId,
        /// The new epoch. The command changes nothing unless it is later than the current one.
        epoch: Epoch,
        /// The node whose replica continues.
        survivor: NodeId,
    },
    /// Before version 14: marks a node that has restarted with its data as up.
    Return {
        /// The node.
        node: NodeId,
        /// Its addresses and zone may have changed.
        info: NodeInfo,
    },
    /// Raises the version of the protocol.
    RaiseProtocol {
        /// The new version.
        to: ProtocolVersion,
        /// The members that offer it. The command changes nothing if there are others.
        members: BTreeSet<NodeId>,
    },
    /// Forgets a departing node that no group has as a member any more.
    Retire {
        /// The node.
        node: NodeId,
    },
    /// Sets the number of voters in each shard.
    SetReplicas(NonZeroU8),
    /// Sets the number of shards that splits are to reach.
    Reshard(NonZeroU16),
    /// Records that splits have led to this number of shards.
    RecordShards(NonZeroU16),
    /// Like [`Reshard`](Self::Reshard), while these members do not respond.
    ReshardWithout(NonZeroU16, BTreeSet<NodeId>),
    /// Like [`RecordShards`](Self::RecordShards), while these members do not respond.
    RecordShardsWithout(NonZeroU16, BTreeSet<NodeId>),
    /// Like [`ReshardWithout`](Self::ReshardWithout), with the patterns of partitions.
    ReshardPartitioned(NonZeroU16, BTreeSet<NodeId>, Partitioning),
    /// Like [`RecordShardsWithout`](Self::RecordShardsWithout), for splits by these patterns.
    RecordPartitionedShards(NonZeroU16, BTreeSet<NodeId>, Partitioning),
    /// Sets the zone whose members should lead. An empty one ends the preference.
    SetLeaderZone(String),
    /// Like [`RecordPartitionedShards`](Self::RecordPartitionedShards), for splits that were seen in this epoch of the
    /// cluster. The command changes nothing in another epoch.
    RecordShardsIn(Epoch, NonZeroU16, BTreeSet<NodeId>, Partitioning),
    /// Founds the [unsettled child](super::ClusterMap::unsettled_child), without the absent members. Its parent has not
    /// decided the split in this epoch of the cluster.
    FoundChild(Epoch, ShardId, BTreeSet<NodeId>),
    /// From release `7c92d88c`: ends the [settling](super::ClusterMap::is_settling) in this epoch, with this many shards.
    Settle(Epoch, NonZeroU16),
    /// From release `7c92d88c`: takes the last [`Settle`](Self::Settle) back.
    Unsettle,
    /// From release `7c92d88c`: records an operator's recovery that has restarted no group.
    RaiseEpoch,
    /// Like [`Recover`](Self::Recover), with the log of the survivor.
    RecoverFrom(ShardId, NodeId, SurvivorLog),
    /// The process of a node with this number is up at these addresses. Without them it shuts down as planned.
    Announce(NodeId, u64, Option<NodeInfo>),
    /// Bars calls to these nodes until they announce themselves. The original of this copied cluster may run there.
    LeaveBehind(BTreeSet<NodeId>),
}

/// The log of a survivor, when it was chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SurvivorLog {
    /// The epoch of the log; 0 if the shard has restarted without all its keys.
    pub(crate) epoch: Epoch,
    /// Its last entry.
    pub(crate) last: LogPosition,
    /// The epoch that continues it.
    pub(crate) continued_in: Epoch,
}

/// A request for a node id.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Registration {
    /// The start that asks.
    pub incarnation: IncarnationId,
    /// The last known owner of the name.
    pub predecessor: NodeId,
    /// The node's name and addresses.
    pub info: NodeInfo,
    /// The versions of the protocol that it speaks.
    pub versions: VersionRange,
}

/// The result of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MapReply {
    /// The process has this node id.
    Registered(NodeId),
    /// No change: this node owns the name, or owned it before its removal.
    WrongPredecessor(NodeId),
    /// No change: there are [`MEMBERS_MAX`](crate::limits::MEMBERS_MAX) members.
    Full,
    /// No change: the cluster would be empty, or have only old nodes.
    LastMember,
    /// No change: the command names an invalid address or number of shards, an unknown shard, an unknown node or
    /// another epoch of the cluster.
    Invalid,
    /// The member is removed.
    Removed,
    /// The epoch has begun.
    Recovered,
    /// No change: the shard is already in this epoch, which is not earlier.
    StaleEpoch(Epoch),
    /// The command is done, or its node is no member any more.
    Ack,
    /// No change: the node does not speak this version, which is the cluster's.
    UnsupportedProtocol(ProtocolVersion),
}
