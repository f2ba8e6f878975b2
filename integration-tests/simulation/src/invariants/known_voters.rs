//! Known voters: the cluster map knows every running node that votes in a group, also after its removal.
//! Otherwise no recovery would ask that node for its data.

use std::collections::{BTreeMap, BTreeSet};

use trandb_cluster::{
    cluster_map::ClusterMap,
    ids::{Epoch, GroupId, NodeId},
};

/// The latest term in which each group has had a leader.
#[derive(Debug, Default)]
pub struct KnownVoters(BTreeMap<GroupId, (Epoch, u64)>);

impl KnownVoters {
    /// Checks the running `voters` that the leader of a term has, against its map. A deposed leader is
    /// exempt: its membership may be older than its map.
    ///
    /// # Errors
    ///
    /// The map has forgotten a voter.
    pub fn check(
        &mut self,
        (group, term): (GroupId, (Epoch, u64)),
        voters: &BTreeSet<NodeId>,
        map: &ClusterMap,
    ) -> Result<(), String> {
        let latest = self.0.entry(group).or_insert(term);
        *latest = term.max(*latest);
        if term < *latest {
            return Ok(());
        }
        let is_forgotten = |node: &&NodeId| {
            **node <= map.last_node_id() && map.info(**node).is_none() && !map.is_superseded(**node)
        };
        match voters.iter().find(is_forgotten) {
            Some(node) => Err(format!(
                "node {node} votes in group {group}, but the map has forgotten it"
            )),
            None => Ok(()),
        }
    }
}
