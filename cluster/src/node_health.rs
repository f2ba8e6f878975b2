//! Health of a member, as every probe response reports it.

use serde::{Deserialize, Serialize};
use trandb_engine::LogTime;

use crate::protocol::ProtocolVersion;

/// Health of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHealth {
    /// The cluster's time.
    pub time: LogTime,
    /// Memory of its shards.
    pub memory: MemoryUsage,
    /// Whether its disk is full.
    pub disk_full: bool,
    /// The latest version that it lets the cluster rise to.
    pub offered_version: ProtocolVersion,
    /// The cluster's version in its map.
    pub cluster_version: ProtocolVersion,
}

/// Memory of a node's shards, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryUsage {
    /// Memory that the shards may use.
    pub limit: u64,
    /// Memory that they use. It exceeds the limit if leaders on other nodes admitted too many
    /// writes.
    pub used: u64,
}

impl MemoryUsage {
    /// Returns the free memory.
    pub fn available(self) -> u64 {
        self.limit.saturating_sub(self.used)
    }
}
