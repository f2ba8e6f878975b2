//! The messages of a recovery: what a node holds, and the steps that it takes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trandb_common::Partitioning;

use crate::{
    cluster_map::{NodeInfo, WholeMap},
    group::{LogPosition, ReplicaId},
    ids::{ClusterId, Epoch, NodeId},
};

/// A request that crosses the sides of a database, so its sender names no cluster. Each response is a [`Report`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecoveryRequest {
    /// Changes nothing.
    Report,
    /// Freezes the receiver, if it is this node of this cluster.
    Freeze(ClusterId, NodeId),
    /// Makes the receiver a node of the successor with this map, if it is frozen and the map has admitted it.
    Adopt(WholeMap),
}

/// The state of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub(crate) node: NodeId,
    pub(crate) info: NodeInfo,
    pub(crate) is_frozen: bool,
    /// Whether it serves clients. After a restart that takes a majority of the members.
    pub(crate) is_serving: bool,
    /// Its newest map.
    pub(crate) map: WholeMap,
    /// That map with the changes in its log, which may not be committed.
    pub(crate) logged_map: WholeMap,
    /// The addresses that it may call.
    pub(crate) peers: BTreeSet<String>,
    /// Its replicas, by [`GroupId`](crate::ids::GroupId).
    pub(crate) replicas: Vec<ReplicaReport>,
}

/// A replica as it would be with its whole log applied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    pub(crate) summary: ReplicaSummary,
    /// The number of shards that certainly exist. A logged decision may still be refused.
    pub(crate) decided_count: u16,
    /// The patterns of its last split.
    pub(crate) patterns: Partitioning,
    /// The time since it was last known to be current, in milliseconds.
    pub(crate) age_ms: Option<u64>,
}

/// The part of a [`ReplicaReport`] that release `7c92d88c` has too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSummary {
    /// Whether it is the replica of a child that lacks pages of its split.
    pub(crate) is_partial: bool,
    /// The number of shards that its splits may prove; 0 without a split.
    pub(crate) proven_count: u16,
    /// Unused. It keeps the positions of the later fields.
    pub(crate) confirmed_patterns: Option<Partitioning>,
    pub(crate) epoch: Epoch,
    pub(crate) last: Option<LogPosition>,
    /// The leader, if it was active recently. A leader only names itself while a majority follows
    /// it. Followers may still name a leader that has lost its majority.
    pub(crate) leader: Option<NodeId>,
    /// Whether the replica leads, or did so last.
    pub(crate) is_leader: bool,
    /// The creation of the replica, which tells it from earlier ones of the same node.
    pub(crate) created: LogPosition,
    pub(crate) voters: Vec<BTreeSet<ReplicaId>>,
    /// Whether the replica takes no part in elections.
    pub(crate) abstains: bool,
}
