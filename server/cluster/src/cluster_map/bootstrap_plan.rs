//! The beginning of a cluster: its configuration and its initial members.

use std::num::{NonZeroU8, NonZeroU16};

use serde::{Deserialize, Serialize};
use trandb_database::protocol::ProtocolVersion;

use super::NodeInfo;
use crate::ids::{ClusterId, Epoch, NodeId};

/// Identifies one start of a process without data: a random number. No process has the default, 0.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct IncarnationId(pub u128);

/// The configuration with which a cluster begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClusterConfig {
    /// The number of shards.
    pub shards: NonZeroU16,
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
    /// The epoch in the versions of a group's values. It grows with the group's `epoch`.
    pub(crate) fn version_epoch_at(&self, epoch: Epoch) -> u64 {
        self.version_epoch.wrapping_add(epoch.0 - Epoch::FIRST.0)
    }
}

/// An incarnation that takes part in the bootstrap of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct InitialMember {
    /// The incarnation.
    pub incarnation: IncarnationId,
    /// Its name and addresses.
    pub info: NodeInfo,
}

/// A proposed cluster: its configuration and its initial members.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BootstrapPlan {
    /// The cluster's id: the incarnation of the initiator.
    pub cluster: ClusterId,
    /// The configuration of the cluster.
    pub config: ClusterConfig,
    /// Sorted by name. The first one is the initiator.
    pub members: Vec<InitialMember>,
}

impl BootstrapPlan {
    /// Builds a plan from members in any order. Returns `None` without members.
    pub(crate) fn new(config: ClusterConfig, mut members: Vec<InitialMember>) -> Option<Self> {
        members.sort_by(|a, b| a.info.name.cmp(&b.info.name));
        let cluster = ClusterId(members.first()?.incarnation.0);
        Some(Self {
            cluster,
            config,
            members,
        })
    }

    /// The members with their node ids: from 1, in the order of their names.
    pub fn members_with_ids(&self) -> impl Iterator<Item = (NodeId, &InitialMember)> {
        (1..).map(NodeId).zip(&self.members)
    }

    /// The node id of the member with this incarnation.
    pub fn node_id(&self, incarnation: IncarnationId) -> Option<NodeId> {
        let mut all = self.members_with_ids();
        all.find_map(|(node, member)| (member.incarnation == incarnation).then_some(node))
    }

    /// The member that proposes the plan and collects the others' pledges to join no other one.
    pub(crate) fn initiator(&self) -> Option<&InitialMember> {
        self.members.first()
    }

    pub(crate) fn is_initiated_by(&self, member: &InitialMember) -> bool {
        self.initiator() == Some(member)
    }

    pub(crate) fn member_named(&self, name: &str) -> Option<&InitialMember> {
        let mut all = self.members.iter();
        all.find(|member| member.info.name == name)
    }
}
