//! Identifiers of clusters, nodes, groups and epochs.

use std::fmt;

use serde::{Deserialize, Serialize};
use trandb_engine::ShardId;

/// A node: one data directory, or one run of a process that has none. The id is never reused.
///
/// A process that starts without data has lost all votes and acknowledgements. So it joins as another
/// node.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct NodeId(pub u64);

impl NodeId {
    /// No node id: of a node that has not joined a cluster, or whose id is not known.
    pub const NONE: Self = Self(0);
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A Raft group: [`MEMBERS`](Self::MEMBERS), or 1 + `s` for the group of shard `s`.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct GroupId(pub u16);

impl GroupId {
    /// The members group, which replicates the [cluster map](crate::cluster_map).
    pub const MEMBERS: Self = Self(0);

    /// No group: requests between nodes that do not know each other's ids yet.
    pub const BOOTSTRAP: Self = Self(u16::MAX);

    /// No group: requests to a node itself, such as those that it forwards for its clients. Their
    /// bodies name the shard, so that Raft messages need no second header.
    pub const NODE: Self = Self(u16::MAX - 1);

    /// Returns the group of a shard.
    pub fn of_shard(shard: ShardId) -> Self {
        Self(shard.0.saturating_add(1))
    }

    /// Returns the shard of the group, if it has one.
    pub fn shard(self) -> Option<ShardId> {
        let is_shard = self < Self::NODE;
        self.0.checked_sub(1).filter(|_| is_shard).map(ShardId)
    }
}

/// The name in `trandb cluster status`.
impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.shard() {
            Some(shard) => write!(f, "shard {}", shard.0),
            None if *self == Self::MEMBERS => f.write_str("members"),
            None => f.write_str("no group"),
        }
    }
}

/// The epoch of a group. It grows with every recovery from a lost majority. Messages of older
/// epochs are refused forever. The [cluster](crate::cluster_map::ClusterMap::cluster_epoch) has an epoch too.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Epoch(pub u64);

impl Epoch {
    /// The epoch of a group that was never recovered.
    pub const FIRST: Self = Self(1);

    /// The epochs that new groups skip for each recovery of the members group. The lost majority may have used some of
    /// them for a group with the same id. No group is recovered half as many times.
    const RECOVERY_GAP: u64 = 1_000_000;

    /// Returns the first epoch of a group that is founded in this epoch of the members group: 1, 1,000,001 and so on.
    #[must_use]
    pub fn founding_in(members_epoch: Self) -> Self {
        Self(Self::FIRST.0 + (members_epoch.0 - Self::FIRST.0) * Self::RECOVERY_GAP)
    }

    /// Returns the epoch of a child that this epoch of the members group has yet to found: 1, 500,001 and so on.
    #[must_use]
    pub fn inherited_in(members_epoch: Self) -> Self {
        let founding = Self::founding_in(members_epoch);
        Self(founding.0.saturating_sub(Self::RECOVERY_GAP / 2)).max(Self::FIRST)
    }

    /// Whether this is an [inherited](Self::inherited_in) epoch, in which no replica runs.
    pub fn is_inherited(self) -> bool {
        self.0 % Self::RECOVERY_GAP == Self::FIRST.0 + Self::RECOVERY_GAP / 2
    }

    /// Returns the earliest epoch of the replicas from which a group in this epoch descends. Earlier replicas belong to
    /// a lost group with the same id.
    #[must_use]
    pub fn origin(self) -> Self {
        match self.0.saturating_sub(Self::FIRST.0) % Self::RECOVERY_GAP {
            recoveries if recoveries < Self::RECOVERY_GAP / 2 => Self(self.0 - recoveries),
            _ => Self::FIRST,
        }
    }

    /// Whether a group begins this epoch with its founders, and not with a survivor.
    pub fn is_founding(self) -> bool {
        self.0 % Self::RECOVERY_GAP == Self::FIRST.0
    }

    /// Returns the next epoch.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A cluster: a random number, drawn when it is bootstrapped. A [recovery](crate::recovery) draws its second half again.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ClusterId(pub u128);

impl ClusterId {
    /// No cluster: of a node that has not joined one.
    pub const NONE: Self = Self(0);

    /// The id of the database: the first half, which the cluster's successors keep.
    pub fn database(self) -> u128 {
        self.0 >> 64
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
