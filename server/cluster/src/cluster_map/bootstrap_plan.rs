//! The beginning of a cluster: its configuration and its initial members.

use serde::{Deserialize, Serialize};

use super::{NodeInfo, cluster_config::ClusterConfig};
use crate::ids::{ClusterId, NodeId};

/// Identifies one start of a process without data: a random number. No process has the default, 0.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct IncarnationId(pub u128);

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
    /// The cluster's id: the incarnation of the initiator, until a recovery draws another one.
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
