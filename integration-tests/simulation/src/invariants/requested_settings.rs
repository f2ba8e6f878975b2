//! Requested settings: the numbers of replicas and of shards change only as an operator has asked. So no other
//! operation, failover or snapshot undoes such a request.

use std::{
    collections::BTreeSet,
    num::{NonZeroU8, NonZeroU16},
};

use trandb_cluster::{cluster_map::ClusterMap, ids::Epoch};

use crate::AdminAction;

/// The number of replicas, and the number of shards that the cluster has or is doubling to.
type Settings = (NonZeroU8, NonZeroU16);

/// The settings of the newest map, and the requests that have explained a change.
#[derive(Debug, Default)]
pub struct RequestedSettings {
    newest: Option<((Epoch, u64), Settings)>,
    spent: BTreeSet<usize>,
}

impl RequestedSettings {
    /// Compares a map with the newest one so far. A recovery may go back to the older map of its survivor, so the first
    /// map of an epoch may have any settings.
    ///
    /// # Errors
    ///
    /// A setting has changed, and none of the `requests` is left to explain that.
    pub fn check(&mut self, map: &ClusterMap, requests: &[AdminAction]) -> Result<(), String> {
        let (revision, now) = (map.revision(), (map.replicas(), map.target_shard_count()));
        if self.newest.is_some_and(|(newest, _)| revision < newest) {
            return Ok(());
        }
        let older = self.newest.replace((revision, now));
        let Some((_, before)) = older.filter(|((epoch, _), _)| *epoch == revision.0) else {
            return Ok(());
        };
        let doublings = map.layout().doublings().position(|count| count == now.1);
        let names_replicas = |request: &AdminAction| *request == AdminAction::SetReplicas(now.0);
        let names_shards =
            |request: &AdminAction| Some(*request) == doublings.map(AdminAction::Reshard);
        let mut spend = |names: &dyn Fn(&AdminAction) -> bool| {
            (0..requests.len()).any(|index| names(&requests[index]) && self.spent.insert(index))
        };
        if (now.0 == before.0 || spend(&names_replicas))
            && (now.1 == before.1 || spend(&names_shards))
        {
            return Ok(());
        }
        Err(format!(
            "replicas and shards have changed from {before:?} to {now:?} without a request"
        ))
    }
}
