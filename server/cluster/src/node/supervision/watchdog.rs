//! Replica watchdog: makes this node exit when one of its replicas has failed.
//!
//! No other node notices such a failure: this one still answers, yet the group has one replica
//! less. After a restart the node joins as a new one and gets a new replica.
//!
//! The node only exits if the group goes on elsewhere. An error that stops every replica, such as a
//! command that none can apply, would otherwise take down all nodes and with them all other shards.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use trandb_database::task::sleep_coalesced;

use crate::{
    ids::GroupId,
    node::{
        context::Context, health::summaries::Holdings, lifecycle::ExitReason, names::group_list,
        replicas::groups::Groups,
    },
};

/// Time between two checks. A replica must have failed at two of them: by then the current leader
/// has applied everything that this replica had.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Context {
    /// Watches for failed replicas until the node stops or must exit.
    pub(in crate::node) async fn watch_replicas(self: Arc<Self>) {
        let mut failed_before = BTreeMap::new();
        loop {
            sleep_coalesced(POLL_INTERVAL).await;
            let failed = failed_replicas(&self.groups);
            // Checked afterwards: replicas that a stopping node shuts down have not failed.
            if self.lifecycle.is_stopping() {
                return;
            }
            let (old, new): (Vec<GroupId>, Vec<GroupId>) = failed
                .keys()
                .partition(|group| failed_before.contains_key(*group));
            if let Some(error) = new.first().map(|first| &failed[first]) {
                tracing::error!(groups = group_list(new), error, "a replica has failed");
            }
            for group in &old {
                let leader = (Holdings::collect(&self.groups, &self.peers).await).leader(*group);
                if leader.is_some_and(|(node, _)| node != self.groups.node) {
                    let reason = ExitReason::ReplicaFailed(*group);
                    self.lifecycle.request_exit(reason);
                    return;
                }
            }
            failed_before = failed;
        }
    }
}

/// The groups whose replicas here have failed, each with its error.
fn failed_replicas(groups: &Groups) -> BTreeMap<GroupId, String> {
    let shards = groups.shards();
    let shards = shards.map(|(shard, slot)| (GroupId::of_shard(shard), slot.failure()));
    std::iter::once((GroupId::MEMBERS, groups.members_group.failure()))
        .chain(shards)
        .filter_map(|(group, error)| Some((group, error?)))
        .collect()
}
