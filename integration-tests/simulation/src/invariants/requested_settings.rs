//! Requested settings: the numbers of replicas and of shards change only as an operator has asked. So no other
//! operation, failover or snapshot undoes such a request.

use std::{collections::BTreeMap, num::NonZeroU16};

use trandb_cluster::{cluster_map::ClusterMap, ids::Epoch};

use crate::AdminAction;

/// The number of replicas, and the number of shards that the cluster has or is doubling to.
type Settings = (u8, NonZeroU16);

/// The settings at each revision of the map.
#[derive(Debug, Default)]
pub struct RequestedSettings(BTreeMap<(Epoch, u64), Settings>);

impl RequestedSettings {
    /// Compares a map with the revision before it. A recovery may go back to the older map of its survivor, so each
    /// epoch is judged by itself.
    ///
    /// # Errors
    ///
    /// A setting has got a value that none of the `requests` names.
    pub fn check(&mut self, map: &ClusterMap, requests: &[AdminAction]) -> Result<(), String> {
        let (revision, replicas) = (map.revision(), map.replicas());
        let now = (replicas.get(), map.target_shard_count());
        let mut earlier = self.0.range((revision.0, 0)..=revision);
        let before = earlier.next_back().map_or(now, |(_, settings)| *settings);
        let doublings = map.layout().doublings().position(|count| count == now.1);
        let names_replicas = requests.contains(&AdminAction::SetReplicas(replicas));
        let names_shards = requests.iter().any(|request| match (request, doublings) {
            // After a recovery the map may know only the doubling that has begun.
            (AdminAction::Reshard(asked), Some(it)) if revision.0 > Epoch::FIRST => it <= *asked,
            (AdminAction::Reshard(asked), Some(it)) => it == *asked,
            _ => false,
        });
        if (now.0 != before.0 && !names_replicas) || (now.1 != before.1 && !names_shards) {
            return Err(format!(
                "replicas and shards have changed from {before:?} to {now:?} without a request"
            ));
        }
        self.0.insert(revision, now);
        Ok(())
    }
}
