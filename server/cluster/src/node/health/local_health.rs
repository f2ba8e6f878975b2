//! The health of this node, as it reports it to others.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
};

use tokio::sync::watch;
use trandb_database::traffic::TrafficSource;
use trandb_engine::ShardId;
use trandb_storage::{DiskState, Journal};

use super::split_progress::SplitProgress;
use crate::{
    cluster_map::ClusterMap,
    group::{RaftGroup, Role},
    ids::{GroupId, NodeId},
    node::{
        memory::{LocalMemory, incoming_shards::IncomingShards},
        replicas::groups::Groups,
    },
    node_health::{DiskCondition, HealthReport, LedShard, Obstacles, Transfer},
};

/// The disk and the memory of this node, and the split that it drives.
pub(crate) struct LocalHealth {
    /// `None` without a data directory.
    pub(crate) journal: Option<Arc<Journal>>,
    pub(crate) memory: Arc<LocalMemory>,
    pub(crate) incoming: IncomingShards,
    pub(crate) resharding: SplitProgress,
    /// The nodes that have missed its last probes.
    pub(crate) suspects: watch::Sender<BTreeSet<NodeId>>,
    /// The nodes that stay behind a shard that it leads.
    pub(crate) lagging: watch::Sender<BTreeMap<NodeId, ShardId>>,
    /// Its transfers of leadership that have not lasted.
    pub(crate) transfers: watch::Sender<BTreeMap<GroupId, Transfer>>,
    /// The nodes of other sides of its database that run, each by its name and address.
    pub(crate) other_sides: watch::Sender<Vec<String>>,
    /// The other members that have left the cluster for a recovery.
    pub(crate) frozen: watch::Sender<Vec<NodeId>>,
    /// Unset until it serves clients.
    pub(crate) traffic: OnceLock<TrafficSource>,
}

impl LocalHealth {
    pub(crate) fn new(journal: Option<Arc<Journal>>, memory: LocalMemory) -> Self {
        Self {
            journal,
            memory: Arc::new(memory),
            incoming: IncomingShards::default(),
            resharding: SplitProgress::default(),
            suspects: watch::Sender::default(),
            lagging: watch::Sender::default(),
            transfers: watch::Sender::default(),
            other_sides: watch::Sender::default(),
            frozen: watch::Sender::default(),
            traffic: OnceLock::new(),
        }
    }

    /// The condition of the disk. A node without one counts as healthy.
    pub(crate) fn disk(&self) -> DiskCondition {
        match self.journal.as_ref().map(|journal| journal.disk_state()) {
            None | Some(DiskState::Healthy) => DiskCondition::Healthy,
            Some(DiskState::Full) => DiskCondition::Full,
            Some(DiskState::Stalled) => DiskCondition::Stalled,
        }
    }

    /// Whether the disk hangs.
    pub(crate) fn is_stalled(&self) -> bool {
        self.disk() == DiskCondition::Stalled
    }

    /// Reserves memory for a shard of `bytes` that is to move here. Returns whether there was enough.
    pub(crate) fn reserve_memory(&self, groups: &Groups, shard: ShardId, bytes: u64) -> bool {
        let held = |shard| groups.replica_bytes(shard);
        groups.slot(shard).is_some() && self.incoming.reserve((shard, bytes), &self.memory, held)
    }

    /// Releases the reserved memory that no move needs any more.
    pub(crate) fn release_reservations(&self, groups: &Groups) {
        self.incoming
            .release(&self.memory, |shard| groups.replica_bytes(shard));
    }

    /// The report of the node with `groups`.
    pub(crate) fn report(&self, groups: &Groups) -> HealthReport {
        let leads = groups.shards().filter_map(|(shard, slot)| {
            let status = slot
                .current_replica()
                .filter(RaftGroup::is_leader)?
                .status();
            let membership = status.membership;
            let members = membership.members.keys().copied();
            (status.role == Role::Leader && status.leader_is_active).then(|| LedShard {
                shard,
                epoch: status.epoch,
                term: status.term,
                learners: members.filter(|node| !membership.is_voter(*node)).collect(),
                voters: membership.voters.clone(),
            })
        });
        let leads: Vec<_> = leads.collect();
        let shard_bytes = leads
            .iter()
            .map(|led| (led.shard, groups.replica_bytes(led.shard)))
            .collect();
        HealthReport {
            node: groups.node,
            map_revision: groups.map(ClusterMap::revision),
            disk: self.disk(),
            is_memory_full: self.memory.usage().is_full(),
            leads,
            declined: self.incoming.declined(),
            transfers: self.transfers.borrow().clone(),
            headroom: Some(self.memory.budget.ceiling().headroom()),
            checkpoints: groups.checkpoints.paths(),
            obstacles: Obstacles {
                has_full_outcomes: self.memory.budget.report().has_full_outcomes(),
                split: self.resharding.obstacle(),
                shard_bytes,
                suspects: self.suspects.borrow().clone(),
                lagging: self.lagging.borrow().clone(),
                failed_copy: groups.failed_copy(),
            },
        }
    }
}
