//! Quarantine: keeps out the nodes that may bring back a split which an earlier release's recovery has undone.
//!
//! Before [version 13](trandb_database::protocol::CLUSTER_EPOCHS) a recovery leaves no record of the splits that it has
//! undone, and a later child gets the id and the epoch of a lost child. So no single message or replica can be judged,
//! and the rule applies to whole nodes:
//!
//! 1. A node is *in quarantine* if it has missed such an [unrecorded
//!    recovery](ClusterMap::unrecorded_recovery), and knows of a child.
//! 2. The other nodes neither call nor serve it, but it may fetch their map.
//! 3. The quarantine ends when the node runs the current release, and has accepted that map.
//! 4. The node accepts the map only if the map [accounts for](ClusterMap::accounts_for_children) all its children.
//!    Otherwise the node exits, and keeps its data directory.
//!
//! A node has missed a recovery if its replica of the members group has an earlier epoch. Every release tells that
//! epoch. In quarantine the epoch never rises, since only a message of the group raises it.
//!
//! An earlier release may make its recovery in the middle of an upgrade. The running nodes must then stay together. So
//! the rule ignores the children that this node has seen in the survivor's map just before the recovery.
//!
//! Tests: `nodes/quarantine.rs` of `cluster-tests`.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use futures_util::future::BoxFuture;

use super::{
    inquiries::{fetch_map, fetch_summaries},
    quorum_loss::ReplicaSummary,
};
use crate::{
    cluster_map::ClusterMap,
    ids::{Epoch, NodeId},
    limits::PEERS_MAX,
    node_health::HealthReport,
    peer::{PeerFilter, Peers},
    transport::Address,
};

/// This node's verdicts on its peers.
#[derive(Debug, Default)]
pub(crate) struct Quarantine {
    /// Whether the cluster has had an unrecorded recovery. It spares the calls of other clusters the lock.
    is_active: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The epoch of the cluster in which the verdicts hold.
    epoch: Epoch,
    criteria: Criteria,
    /// Whether each examined peer is admitted. A refused peer is examined again at each contact.
    verdicts: BTreeMap<NodeId, bool>,
    /// The last map that each responsive node has shared with this one.
    shared_maps: BTreeMap<NodeId, SeenMap>,
}

#[derive(Debug, Clone, Copy)]
struct SeenMap {
    members_epoch: Epoch,
    shards: usize,
}

impl SeenMap {
    fn of(map: &ClusterMap) -> Self {
        Self {
            members_epoch: map.members_placement().epoch,
            shards: map.placed_shards().len(),
        }
    }
}

/// The facts about the last unrecorded recovery that decide on a quarantine.
#[derive(Debug, Clone, Copy, Default)]
struct Criteria {
    /// The epoch of the members group that the recovery has begun.
    members_epoch: Epoch,
    founding_shards: usize,
    /// The survivor's map before the recovery, if this node has seen it.
    survivors_map: Option<SeenMap>,
}

impl Criteria {
    /// Whether the node with these `summaries` has missed the recovery, and knows of a child.
    fn apply_to(&self, summaries: &[ReplicaSummary]) -> bool {
        let Some((members, shards)) = summaries.split_first() else {
            return true;
        };
        let seen = self
            .survivors_map
            .filter(|it| it.members_epoch == members.epoch);
        // A node that has just joined has the first epoch too, but no log.
        let is_new = members.epoch == Epoch::FIRST && members.last.is_none();
        members.epoch < self.members_epoch
            && !is_new
            && shards.len() > seen.map_or(self.founding_shards, |it| it.shards)
    }
}

impl State {
    /// The criteria that follow from `map`; `None` if it has had no unrecorded recovery.
    fn criteria_of(&self, map: &ClusterMap) -> Option<Criteria> {
        let members_epoch = map.unrecorded_recovery()?;
        if members_epoch == self.criteria.members_epoch {
            return Some(self.criteria);
        }
        let now = SeenMap::of(map);
        let before = self.shared_maps.get(&map.members_placement().survivor);
        let leads_to_map =
            |it: &SeenMap| it.members_epoch.next() == now.members_epoch && it.shards <= now.shards;
        Some(Criteria {
            members_epoch,
            founding_shards: map.layout().founding().get().into(),
            survivors_map: before.copied().filter(leads_to_map),
        })
    }
}

impl Quarantine {
    /// Ignores poisoning: no code panics while it holds the lock.
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the recoveries from a map of the node `me`. Each recovery ends all verdicts.
    pub(crate) fn follow(&self, me: NodeId, map: &ClusterMap) {
        let (mut state, epoch) = (self.state(), map.cluster_epoch());
        if epoch > state.epoch
            && let Some(criteria) = state.criteria_of(map)
        {
            (state.epoch, state.criteria) = (epoch, criteria);
            state.verdicts.clear();
            self.is_active.store(true, Ordering::Release);
        }
        state.shared_maps.insert(me, SeenMap::of(map));
    }

    /// Notes which responsive nodes have the same `map` as the node `me`.
    pub(crate) fn record_reports(
        &self,
        me: NodeId,
        map: &ClusterMap,
        reports: &BTreeMap<NodeId, HealthReport>,
    ) {
        let shared = &mut self.state().shared_maps;
        shared.retain(|node, _| *node == me || reports.contains_key(node));
        let same = reports
            .values()
            .filter(|it| it.map_revision == map.revision());
        shared.extend(same.map(|it| (it.node, SeenMap::of(map))));
    }

    /// Whether the node `to` answers, and is in quarantine.
    pub(crate) async fn holds(&self, peers: &Peers, to: &Address) -> bool {
        !self.has_admitted(to.node) && self.examine(peers, to).await == Some(false)
    }

    /// Whether a cluster with this `map` keeps out the node with these `summaries`.
    pub(super) fn would_hold(&self, map: &ClusterMap, summaries: &[ReplicaSummary]) -> bool {
        let criteria = self.state().criteria_of(map);
        criteria.is_some_and(|it| it.apply_to(summaries))
    }

    async fn find_verdict(&self, peers: &Peers, to: &Address) -> Option<bool> {
        let summaries = fetch_summaries(peers, to).await?;
        let (epoch, criteria) = {
            let state = self.state();
            (state.epoch, state.criteria)
        };
        let is_admitted = !criteria.apply_to(&summaries)
            || !summaries.iter().any(ReplicaSummary::is_of_earlier_release)
                && fetch_map(peers, to).await?.cluster_epoch() >= epoch;
        let mut state = self.state();
        if state.epoch != epoch {
            return None;
        }
        if state.verdicts.len() >= PEERS_MAX {
            state.verdicts.clear();
        }
        if state.verdicts.insert(to.node, is_admitted).is_none() && !is_admitted {
            tracing::warn!(
                addr = to.addr,
                "keeping out a node that has missed a recovery by an earlier release: start it with the current \
                 release, and with this node in its --peers"
            );
        }
        Some(is_admitted)
    }
}

impl PeerFilter for Quarantine {
    fn has_admitted(&self, node: NodeId) -> bool {
        !self.is_active.load(Ordering::Acquire)
            || node == NodeId::NONE
            || self.state().verdicts.get(&node) == Some(&true)
    }

    fn examine<'a>(&'a self, peers: &'a Peers, to: &'a Address) -> BoxFuture<'a, Option<bool>> {
        Box::pin(self.find_verdict(peers, to))
    }
}
