//! One database, in whose clusters each node id belongs to one process forever.

use std::collections::BTreeMap;

use trandb_cluster::{
    ids::{ClusterId, NodeId},
    peer::MemberId,
};

/// The first cluster, and the process of each node id.
#[derive(Debug, Default)]
pub struct UniqueNodeIds {
    cluster: Option<ClusterId>,
    processes: BTreeMap<NodeId, u64>,
}

impl UniqueNodeIds {
    /// Records a member and the number of its process. Returns whether it is new.
    ///
    /// # Errors
    ///
    /// The member belongs to a second database, or another process had its node id.
    pub fn check(&mut self, member: MemberId, process: u64) -> Result<bool, String> {
        let MemberId { cluster, node } = member;
        let first = *self.cluster.get_or_insert(cluster);
        if first.database() != cluster.database() {
            return Err(format!("more than one database: {first} and {cluster}"));
        }
        match self.processes.insert(node, process) {
            Some(other) if other != process => Err(format!("two processes are node {node}")),
            before => Ok(before.is_none()),
        }
    }
}
