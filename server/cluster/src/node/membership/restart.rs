//! The checks of a member that restarts from its directory, before it starts any replica.

use std::collections::BTreeSet;

use super::{eviction::find_eviction, relocation::has_moved_on};
use crate::{
    cluster_map::ClusterMap,
    ids::NodeId,
    node::{
        disk::{AddressHistory, NodeDisk},
        lifecycle::ExitReason,
        recovery::{is_needed, is_overtaken},
    },
    peer::Peers,
};

/// A node with a directory, and what it has learned from its peers.
pub(in crate::node) struct RestartCheck<'a> {
    pub(in crate::node) me: (NodeId, &'a str),
    pub(in crate::node) disk: &'a NodeDisk,
    pub(in crate::node) peers: &'a Peers,
    pub(in crate::node) history: &'a AddressHistory,
    pub(in crate::node) stored_map: Option<&'a ClusterMap>,
    /// The newest map of the nodes that have responded.
    pub(in crate::node) newest_map: Option<&'a ClusterMap>,
}

impl RestartCheck<'_> {
    /// Fails if the cluster has gone on without this directory. `addresses` are the seeds and the stored peers.
    pub(in crate::node) async fn run(&self, addresses: BTreeSet<String>) -> Result<(), ExitReason> {
        if self
            .newest_map
            .is_some_and(|map| has_moved_on(map, self.me.0, self.history))
        {
            return Err(ExitReason::MovedOn);
        }
        self.check_overtaken(addresses).await?;
        self.check_eviction().await
    }

    async fn check_overtaken(&self, addresses: BTreeSet<String>) -> Result<(), ExitReason> {
        let is_overtaken = match self.stored_map {
            Some(own) => is_overtaken(self.peers, own, addresses).await,
            None => false,
        };
        if is_overtaken || self.disk.is_overtaken() {
            self.disk.mark_as_overtaken();
            return Err(ExitReason::Overtaken);
        }
        Ok(())
    }

    async fn check_eviction(&self) -> Result<(), ExitReason> {
        let (node, name) = self.me;
        // The stored map may lack the eviction, and so may the maps of other dead nodes.
        if self.newest_map.map(ClusterMap::cluster_epoch) < self.disk.evicted_in() {
            tracing::warn!(
                "this node was removed, and reaches no node of its cluster. If that cluster is lost, keep this data \
                 directory: it starts again without the lines `evicted-in` and `checksum` in its file FORMAT"
            );
            return Err(ExitReason::Removed);
        }
        if let Some(map) = self.newest_map
            && Some(map.revision()) >= self.stored_map.map(ClusterMap::revision)
            && let Some(eviction) = find_eviction(map, node, name)
        {
            if map.has_disowned(node) && !is_needed(self.peers, map, node).await {
                self.disk.set_evicted_in(Some(map.cluster_epoch()));
                return Err(eviction);
            }
        } else {
            self.disk.set_evicted_in(None);
        }
        Ok(())
    }
}
