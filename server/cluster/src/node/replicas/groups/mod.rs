//! The replicas of a member: one of the members group, and those of its shards.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
};

use parking_lot::RwLock;
use trandb_database::protocol::ProtocolVersion;
use trandb_engine::ShardId;

use super::{
    checkpoints::{Checkpoints, stored_end},
    known_layout::KnownLayout,
    replica::Replica,
    slot::ReplicaSlot,
};
use crate::node::replicas::steady_clock::Downtime;
use crate::{
    cluster_map::{ClusterMap, NodeInfo},
    group::{RaftGroup, StateMachine},
    ids::NodeId,
    limits::SHARDS_MAX,
    node::config::Config,
    peer::{AddressBook, Peers},
};

mod map;
mod nodes;

/// The replicas of a member.
pub(crate) struct Groups {
    /// The id of this node.
    pub(crate) node: NodeId,
    /// The name and addresses of this node.
    pub(crate) info: NodeInfo,
    /// The addresses of the other nodes. They follow the newest map.
    pub(crate) addresses: Arc<AddressBook>,
    pub(crate) members_group: ReplicaSlot<ClusterMap>,
    pub(crate) layout: Arc<KnownLayout>,
    pub(crate) checkpoints: Checkpoints,
    /// A slot for each shard that the cluster may come to have.
    shards: Box<[ReplicaSlot<Replica>]>,
    /// The number of slots in use: those of the map's groups, and those that the disk had.
    slot_count: AtomicUsize,
    /// A map fetched from another node, newer than that of the members group's replica here. An evicted node needs it,
    /// since it receives no more changes. So do a new node, and the nodes of a new successor.
    newer_map: RwLock<Option<ClusterMap>>,
    /// Whether the newest map has evicted this node.
    evicted: AtomicBool,
    /// The oldest version of the protocol at which this node serves.
    oldest_version: ProtocolVersion,
    /// Whether the newest map has a version of the protocol that this release only replays.
    awaits_upgrade: AtomicBool,
    /// Whether the newest map [is settling](ClusterMap::is_settling).
    is_settling: AtomicBool,
    /// Whether this node has left its cluster for a [recovery](crate::recovery).
    pub(crate) is_frozen: AtomicBool,
    /// Set from a restart until the node has seen a majority of the members. Fewer may be the old nodes of a recovery.
    pub(crate) awaits_majority: AtomicBool,
    /// The time before the restart that the shards have not counted. It is set before the node serves, or never.
    pub(crate) downtime: OnceLock<Downtime>,
    /// The number with which this process announces itself; 0 until its first announcement.
    pub(crate) process: AtomicU64,
}

impl Groups {
    /// Creates the groups of a node with its replica of the members group and the slots of all shards.
    pub(crate) fn new(
        node: NodeId,
        config: &Config,
        peers: &Peers,
        members_group: RaftGroup<ClusterMap>,
        mut shards: Vec<ReplicaSlot<Replica>>,
        layout: Arc<KnownLayout>,
        newer_map: Option<ClusterMap>,
    ) -> Self {
        let slot_count = AtomicUsize::new(shards.len());
        shards.resize_with(SHARDS_MAX.into(), ReplicaSlot::empty);
        let groups = Self {
            node,
            info: config.info.clone(),
            oldest_version: config.versions().oldest,
            addresses: Arc::clone(peers.addresses()),
            layout,
            checkpoints: Checkpoints::default(),
            slot_count,
            members_group: ReplicaSlot::with(members_group),
            shards: shards.into(),
            newer_map: RwLock::new(newer_map),
            evicted: AtomicBool::new(false),
            awaits_upgrade: AtomicBool::new(false),
            is_settling: AtomicBool::new(false),
            is_frozen: AtomicBool::new(false),
            awaits_majority: AtomicBool::new(false),
            downtime: OnceLock::new(),
            process: AtomicU64::new(0),
        };
        groups.follow_map();
        groups
    }

    pub(crate) fn members_group(&self) -> RaftGroup<ClusterMap> {
        let replica = self.members_group.replica();
        replica.expect("a member always has a replica of the members group")
    }

    /// Whether this node hears a leader of the members group's present epoch.
    pub(crate) fn has_members_leader(&self) -> bool {
        let replica = self.members_group.current_replica();
        replica.is_some_and(|it| it.status().leader_is_active)
    }

    fn slots(&self) -> &[ReplicaSlot<Replica>] {
        &self.shards[..self.slot_count.load(Ordering::Acquire)]
    }

    /// The slots of all shards, in order. During a resharding the last one is that of the next child.
    pub(crate) fn shards(&self) -> impl Iterator<Item = (ShardId, &ReplicaSlot<Replica>)> {
        (0..).map(ShardId).zip(self.slots())
    }

    /// The slot of a shard; `None` if there is no such shard.
    pub(crate) fn slot(&self, shard: ShardId) -> Option<&ReplicaSlot<Replica>> {
        self.slots().get(usize::from(shard.0))
    }

    /// The replica of a shard, if this node holds one that is not outdated.
    pub(crate) fn replica(&self, shard: ShardId) -> Option<RaftGroup<Replica>> {
        self.slot(shard)?.current_replica()
    }

    /// The size of this node's replica of a shard, in bytes; 0 without one.
    pub(crate) fn replica_bytes(&self, shard: ShardId) -> u64 {
        let replica = self.slot(shard).and_then(ReplicaSlot::replica);
        replica.map_or(0, |replica| replica.read_with(Replica::data_bytes))
    }

    /// All shard replicas of this node, outdated ones included.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = RaftGroup<Replica>> {
        self.slots().iter().filter_map(ReplicaSlot::replica)
    }

    /// The shard replicas of this node that are not outdated.
    pub(crate) fn current_replicas(&self) -> impl Iterator<Item = RaftGroup<Replica>> {
        self.slots().iter().filter_map(ReplicaSlot::current_replica)
    }

    /// Whether the survivor of its shard has had all writes of an `outdated` replica, or a
    /// [checkpoint](super::checkpoints) has them. Otherwise requests a checkpoint.
    pub(crate) fn may_discard<S: StateMachine>(&self, outdated: &RaftGroup<S>) -> bool {
        let is_continued =
            |(shard, epoch, last)| self.map(|map| map.has_continued(shard, epoch, last));
        stored_end(outdated).is_none_or(is_continued) || self.checkpoints.request(outdated)
    }

    /// A shard whose copy this node cannot store, with the cause.
    pub(crate) fn failed_copy(&self) -> Option<(ShardId, String)> {
        self.checkpoints.failure().or_else(|| {
            self.shards()
                .find_map(|(shard, slot)| Some((shard, slot.replica()?.receive_failure()?)))
        })
    }

    /// Whether this node must serve nothing until the cluster's version has [risen](crate::node::membership::upgrade).
    pub(crate) fn awaits_upgrade(&self) -> bool {
        self.awaits_upgrade.load(Ordering::Relaxed)
    }

    /// Whether this node has left its cluster for a recovery.
    pub(crate) fn is_frozen(&self) -> bool {
        self.is_frozen.load(Ordering::SeqCst)
    }

    /// Whether this node serves no request of any shard.
    pub(crate) fn is_paused(&self) -> bool {
        let waits = [
            &self.awaits_upgrade,
            &self.is_settling,
            &self.awaits_majority,
        ];
        self.is_frozen() || waits.iter().any(|it| it.load(Ordering::Relaxed))
    }
}
