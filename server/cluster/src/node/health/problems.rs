//! Problems of single nodes that keep shards from taking writes, or from having all their replicas.

use std::fmt;

use trandb_engine::ShardId;

use crate::{
    cluster_map::ClusterMap,
    ids::NodeId,
    node_health::{DiskCondition, HealthReport},
};

/// A problem of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeProblem {
    /// The name of the node.
    pub member: String,
    /// The problem.
    pub kind: ProblemKind,
}

/// The kinds of [`NodeProblem`]. Each is displayed as its effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProblemKind {
    /// Its disk hangs.
    DiskStalled,
    /// Its disk is full.
    DiskFull,
    /// It is at its memory limit.
    MemoryFull,
    /// It lacks the memory for these shards, which are placed on it.
    ShardsDeclined(Vec<ShardId>),
    /// It was removed, still has a vote, and does not respond.
    RemovedVoterDown,
}

impl ProblemKind {
    /// The name in the API.
    pub fn name(&self) -> &'static str {
        match self {
            Self::DiskStalled => "disk_stalled",
            Self::DiskFull => "disk_full",
            Self::MemoryFull => "memory_full",
            Self::ShardsDeclined(_) => "shards_declined",
            Self::RemovedVoterDown => "removed_voter_down",
        }
    }

    /// The advice to an operator.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::DiskStalled => "Check the disk of its --data-dir, or replace the node.",
            Self::DiskFull => "Free space on the disk of its --data-dir, or delete keys.",
            Self::MemoryFull => "Delete keys, or raise --memory-limit.",
            Self::ShardsDeclined(_) => "Add a node, raise --memory-limit, or delete keys.",
            Self::RemovedVoterDown => {
                "Start it again if a shard has no leader. If it is gone for good: `trandb cluster recover --help`."
            }
        }
    }
}

impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskStalled => {
                f.write_str("its disk does not respond, so its replicas store nothing")
            }
            Self::DiskFull => f.write_str("its disk is full, so its shards refuse new values"),
            Self::MemoryFull => f.write_str("its memory is full, so its shards refuse more data"),
            Self::ShardsDeclined(shards) => {
                let shards: Vec<_> = shards.iter().map(|shard| shard.0.to_string()).collect();
                write!(
                    f,
                    "it lacks the memory for a replica of shard {}",
                    shards.join(", ")
                )
            }
            Self::RemovedVoterDown => {
                f.write_str("it was removed and does not respond, but still has a vote")
            }
        }
    }
}

impl NodeProblem {
    /// Returns the problem of `node` under its name in `map`.
    pub(crate) fn new(map: &ClusterMap, node: NodeId, kind: ProblemKind) -> Self {
        let member = map.info(node).map(|info| info.name.clone());
        Self {
            member: member.unwrap_or_else(|| node.to_string()),
            kind,
        }
    }
}

/// The problems that a node reports of itself.
pub(crate) fn reported_problems(report: &HealthReport) -> impl Iterator<Item = ProblemKind> {
    let disk = match report.disk {
        DiskCondition::Healthy => None,
        DiskCondition::Full => Some(ProblemKind::DiskFull),
        DiskCondition::Stalled => Some(ProblemKind::DiskStalled),
    };
    let memory = report.is_memory_full.then_some(ProblemKind::MemoryFull);
    let declined = (!report.declined.is_empty()).then(|| report.declined.clone());
    [disk, memory, declined.map(ProblemKind::ShardsDeclined)]
        .into_iter()
        .flatten()
}
