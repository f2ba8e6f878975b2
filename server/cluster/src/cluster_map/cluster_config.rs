//! The configuration with which a cluster begins, and its encoding.
//!
//! The configuration lies in the middle of messages and records, so no field can follow those of earlier versions. The
//! patterns precede them instead, after a 0 in place of the number of shards. A release without partitions refuses that.

use std::{
    fmt,
    num::{NonZeroU8, NonZeroU16},
};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error as _, SeqAccess, Visitor},
};
use trandb_common::Partitioning;
use trandb_database::{protocol::ProtocolVersion, shards::founding_layout};
use trandb_engine::Layout;

use crate::ids::Epoch;

/// The configuration with which a cluster begins.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ClusterConfig {
    /// The number of shards.
    pub shards: NonZeroU16,
    /// The patterns of the partitions.
    pub partitioning: Partitioning,
    /// The number of voters in each shard, if there are that many nodes.
    pub replicas: NonZeroU8,
    /// The first epoch in the versions of values. No earlier cluster may have used it.
    pub version_epoch: u64,
    /// Memory for transaction outcomes in each shard, in bytes.
    pub outcome_bytes: u64,
    /// The version of the protocol that the cluster begins with.
    pub protocol: ProtocolVersion,
}

impl ClusterConfig {
    /// The layout before any split.
    pub fn layout(&self) -> Layout {
        founding_layout(self.shards, &self.partitioning)
    }

    /// The epoch in the versions of a group's values. It grows with the group's `epoch`.
    pub(crate) fn version_epoch_at(&self, epoch: Epoch) -> u64 {
        self.version_epoch.wrapping_add(epoch.0 - Epoch::FIRST.0)
    }
}

impl Serialize for ClusterConfig {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let rest = (
            self.replicas,
            self.version_epoch,
            self.outcome_bytes,
            self.protocol,
        );
        if self.partitioning.is_empty() {
            (self.shards, rest).serialize(serializer)
        } else {
            (0_u16, (&self.partitioning, self.shards), rest).serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for ClusterConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(3, ConfigVisitor)
    }
}

struct ConfigVisitor;

impl<'de> Visitor<'de> for ConfigVisitor {
    type Value = ClusterConfig;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the configuration of a cluster")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<ClusterConfig, A::Error> {
        let missing = || A::Error::custom("the configuration of a cluster is incomplete");
        let first = parts.next_element()?.ok_or_else(missing)?;
        let (partitioning, shards) = match NonZeroU16::new(first) {
            Some(shards) => (Partitioning::NONE, shards),
            None => parts.next_element()?.ok_or_else(missing)?,
        };
        let (replicas, version_epoch, outcome_bytes, protocol) =
            parts.next_element()?.ok_or_else(missing)?;
        Ok(ClusterConfig {
            shards,
            partitioning,
            replicas,
            version_epoch,
            outcome_bytes,
            protocol,
        })
    }
}
