//! Brings a node back that has restarted with its data. The node is not ready until then.
//!
//! It serves only stale reads until it has seen the members group with a majority.
//!
//! A replica has caught up once it has applied the log that a leader had after the restart. The leader's
//! term must not be behind the replica's own. That log contains every entry that the replica has ever
//! helped to commit, so the replica may then end its [abstention](RaftGroup::abstains).

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::join;
use trandb_engine::LogTime;

use crate::{
    group::{LogPosition, RaftGroup, StateMachine},
    ids::{Epoch, GroupId},
    node::{
        context::Context, health::summaries::Holdings, membership::handover,
        replicas::slot::ReplicaSlot,
    },
};

/// Time between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

type LogEnds = BTreeMap<(GroupId, Epoch), LogPosition>;

impl Context {
    /// Waits until all replicas have caught up, and then marks this node as up in the cluster map. `log_end` is the
    /// latest time in its logs.
    pub(in crate::node) async fn catch_up(self: Arc<Self>, log_end: LogTime) {
        let mut targets = LogEnds::new();
        while self.lifecycle.next_round(POLL_INTERVAL).await {
            let collecting = Holdings::collect(&self.groups, &self.peers);
            let (holdings, downtime) = join(collecting, self.measure_downtime(log_end)).await;
            let epoch = self.groups.members_group.map_epoch();
            if (holdings.leader(GroupId::MEMBERS)).is_some_and(|(_, it)| it.epoch == epoch) {
                if let Some(downtime) = downtime {
                    self.clock.advance_to(downtime.until);
                    let _ = self.groups.downtime.set(downtime);
                }
                self.groups.awaits_majority.store(false, Ordering::Relaxed);
            }
            // Update a target only in a new term. Under constant writes a moving target would never be reached.
            for (_, group, replica) in holdings.replicas() {
                if let Some(end) = replica.last.filter(|_| replica.is_leader) {
                    let target = targets.entry((group, replica.epoch)).or_insert(end);
                    *target = if target.term < end.term { end } else { *target };
                }
            }
            let mut all = check_slot(GroupId::MEMBERS, &self.groups.members_group, &targets).await;
            for (shard, slot) in self.groups.shards() {
                // An outdated replica without a successor never catches up.
                let gets_replica =
                    self.groups.should_hold(shard) && self.groups.map(|map| map.is_founded(shard));
                let is_spare = slot.current_replica().is_none() && !gets_replica;
                all &= is_spare || check_slot(GroupId::of_shard(shard), slot, &targets).await;
            }
            if all
                && !self.groups.awaits_majority.load(Ordering::Relaxed)
                && !self.lifecycle.is_stopping()
                && handover::announce_return(&self.groups, &self.peers).await
            {
                tracing::info!("this node has caught up");
                self.has_caught_up.store(true, Ordering::Relaxed);
                return;
            }
        }
    }
}

/// Returns whether the slot is empty or its replica has caught up. Ends the abstention of a replica that has caught up.
async fn check_slot<S: StateMachine>(
    group: GroupId,
    slot: &ReplicaSlot<S>,
    targets: &LogEnds,
) -> bool {
    let has_caught_up = |replica: &RaftGroup<S>| {
        let status = replica.status();
        let target = targets.get(&(group, status.epoch));
        target.is_some_and(|target| {
            target.term >= status.term && status.last_applied >= Some(*target)
        })
    };
    let may_vote_again = |replica: &RaftGroup<S>| replica.abstains() && has_caught_up(replica);
    if slot.replica().as_ref().is_some_and(may_vote_again) {
        // Under the fence the replica is not deleted, so its record cannot follow the deletion.
        let _fence = slot.fence().await;
        if let Some(replica) = slot.replica().filter(may_vote_again) {
            replica.end_abstention();
        }
    }
    slot.replica()
        .is_none_or(|replica| !replica.abstains() && has_caught_up(&replica))
}
