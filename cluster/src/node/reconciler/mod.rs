//! Reconciler: moves each group's membership towards the cluster map.
//!
//! The leader of a group makes one change at a time until the members are those that the map
//! desires. Then it hands over to the preferred leader. A leader that should leave the group hands
//! over first, and its successor removes it. [`next_step`] decides each change.
//!
//! Tests: `next_step`; `simulation/tests`, with nodes that crash in between.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{
    sync::{Semaphore, watch},
    time::Instant,
};

use crate::{
    group::{ChangeError, Group as _, RaftGroup, ReplicaIdScheme, StateMachine, replace_member},
    ids::{GroupId, NodeId},
    limits::MEMBERSHIP_CHANGE_TIMEOUT,
    task,
};

use super::{groups::Groups, lifecycle::Lifecycle};

mod next_step;

use next_step::{DesiredMembership, Step, next_step};

/// Time between two comparisons of a group with the map.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which another node must have been the preferred leader before this one hands over. It
/// spares nodes that have just started, and those that come and go.
const TRANSFER_DELAY: Duration = Duration::from_secs(3);

/// Changes the membership of the groups that this node leads, until the node stops.
pub(super) struct Reconciler {
    pub(super) groups: Arc<Groups>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) suspects: watch::Receiver<BTreeSet<NodeId>>,
    /// Limits how many groups change at the same time.
    pub(super) change_permits: Semaphore,
}

impl Reconciler {
    /// Spawns a task for the meta group and one for each shard.
    pub(super) fn spawn(self) {
        let reconciler = Arc::new(self);
        let meta = |groups: &Groups| Some(groups.meta_group());
        task::spawn(Arc::clone(&reconciler).run(GroupId::META, meta));
        for (shard, _) in reconciler.groups.shards() {
            let replica = move |groups: &Groups| groups.replica(shard);
            task::spawn(Arc::clone(&reconciler).run(GroupId::of_shard(shard), replica));
        }
    }

    async fn run<S: StateMachine>(
        self: Arc<Self>,
        group: GroupId,
        replica: impl Fn(&Groups) -> Option<RaftGroup<S>> + Send,
    ) {
        let mut timer = TransferTimer::default();
        while self.lifecycle.next_round(POLL_INTERVAL).await {
            // Most groups are led by other nodes.
            let replica = replica(&self.groups).filter(RaftGroup::is_leader);
            let step = replica
                .as_ref()
                .and_then(|replica| self.next_step(group, replica));
            let is_due = timer.is_due(step.as_ref(), Instant::now());
            let Some(replica) = replica.filter(|_| is_due) else {
                continue;
            };
            let _permit = self.change_permits.acquire().await;
            // The permit may have taken long, so decide again.
            if let Some(step) = self.next_step(group, &replica) {
                self.take_step(group, &replica, step).await;
            }
        }
    }

    fn next_step<S: StateMachine>(&self, group: GroupId, replica: &RaftGroup<S>) -> Option<Step> {
        let status = replica.status();
        self.groups.map(|map| {
            let desired = DesiredMembership::of_group(map, group)?;
            next_step(&status, map, &desired, &self.suspects.borrow())
        })
    }

    async fn take_step<S: StateMachine>(&self, group: GroupId, replica: &RaftGroup<S>, step: Step) {
        let deadline = Instant::now() + MEMBERSHIP_CHANGE_TIMEOUT;
        // A node has the same replica of the meta group for as long as it runs.
        let id_scheme = if group == GroupId::META {
            ReplicaIdScheme::OncePerNode
        } else {
            ReplicaIdScheme::Unique
        };
        let taken = match step.clone() {
            Step::Replace { old, new } => {
                replace_member(replica, &old, new, id_scheme, deadline).await
            }
            Step::Remove(surplus) => {
                let position = replica.status().membership.position;
                let added = BTreeSet::new();
                replica
                    .swap_voters(position, surplus, added, deadline)
                    .await
            }
            Step::AddLearner(learner) => replica.add_learner(learner, id_scheme, deadline).await,
            Step::HandOverLeadership => self.hand_over_leadership(group, replica).await,
            Step::TransferLeadership(to) => replica.transfer_leadership(to).await,
        };
        match taken {
            Ok(()) => tracing::info!(%group, ?step, "moved a group towards the cluster map"),
            // The next round tries again.
            Err(error) => tracing::debug!(%group, ?step, %error, "membership not changed yet"),
        }
    }

    /// Hands over to the most up-to-date desired voter that responds, if there is one.
    async fn hand_over_leadership<S: StateMachine>(
        &self,
        group: GroupId,
        replica: &RaftGroup<S>,
    ) -> Result<(), ChangeError> {
        let desired = self
            .groups
            .map(|map| DesiredMembership::of_group(map, group));
        let voters = desired.map(|desired| desired.voters).unwrap_or_default();
        let suspects = self.suspects.borrow().clone();
        let may_lead = |node| voters.contains(&node) && !suspects.contains(&node);
        match replica.status().next_leader(may_lead) {
            Some(to) => replica.transfer_leadership(to).await,
            None => Ok(()),
        }
    }
}

/// Delays transfers of leadership until the preferred leader has been the same for a while.
#[derive(Debug, Default)]
struct TransferTimer {
    /// The preferred leader, and since when it has been.
    preferred: Option<(NodeId, Instant)>,
}

impl TransferTimer {
    /// Returns whether the leader should take `step` now. Must be called in each round.
    fn is_due(&mut self, step: Option<&Step>, now: Instant) -> bool {
        let Some(Step::TransferLeadership(to)) = step else {
            self.preferred = None;
            return step.is_some();
        };
        let (_, since) = self
            .preferred
            .filter(|(preferred, _)| preferred == to)
            .unwrap_or((*to, now));
        self.preferred = Some((*to, since));
        now.duration_since(since) >= TRANSFER_DELAY
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_moves_after_steady_preference() {
        let mut timer = TransferTimer::default();
        let start = Instant::now();
        let mut is_due = |seconds, step: Option<Step>| {
            let now = start + Duration::from_secs(seconds);
            timer.is_due(step.as_ref(), now)
        };
        let transfer = |node| Some(Step::TransferLeadership(NodeId(node)));
        assert!(!is_due(0, transfer(2)));
        assert!(!is_due(2, transfer(3)), "another one is preferred");
        assert!(!is_due(4, transfer(3)));
        assert!(is_due(5, transfer(3)));
        assert!(!is_due(6, None));
        assert!(!is_due(7, transfer(3)), "the delay starts again");
        assert!(is_due(8, Some(Step::HandOverLeadership)));
    }
}
