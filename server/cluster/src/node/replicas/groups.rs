//! The replicas of a member: one of the members group, and those of its shards.

use std::{
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{sync::watch, time::Instant};
use trandb_database::protocol::{CLUSTER_EPOCHS, ProtocolVersion};
use trandb_engine::ShardId;

use super::{
    checkpoints::{Checkpoints, LogEnd},
    known_layout::KnownLayout,
    replica::Replica,
    slot::ReplicaSlot,
};
use crate::{
    cluster_map::{ClusterMap, MapCommand, MapReply, NodeInfo},
    group::{Group as _, ProposeError, RaftGroup, Restart, StateMachine},
    ids::{Epoch, NodeId},
    limits::{MEMBERS_PROPOSE_TIMEOUT, SHARDS_MAX},
    node::{
        config::Config, lifecycle::ExitReason, membership::eviction::find_eviction,
        names::node_name, recovery::Quarantine,
    },
    peer::{AddressBook, Identity, Listing, Peers},
    transport::Address,
};

/// The time after its last probe for which a member counts as running.
const PROBE_LIFETIME: Duration = Duration::from_secs(5);

/// The replicas of a member.
pub(crate) struct Groups {
    /// The id of this node.
    pub(crate) node: NodeId,
    /// The name and addresses of this node.
    pub(crate) info: NodeInfo,
    /// The addresses of the other nodes. They follow the newest map.
    pub(crate) addresses: Arc<AddressBook>,
    /// Its history follows the newest map too.
    identity: Identity,
    pub(crate) members_group: ReplicaSlot<ClusterMap>,
    /// The restart of the members group that this node is asked for.
    pub(crate) requested_restart: watch::Sender<Option<Restart>>,
    pub(crate) layout: Arc<KnownLayout>,
    pub(crate) quarantine: Arc<Quarantine>,
    checkpoints: Checkpoints,
    /// A slot for each shard that the cluster may come to have.
    shards: Box<[ReplicaSlot<Replica>]>,
    /// The number of slots in use: those of the map's groups, and those that the disk had.
    slot_count: AtomicUsize,
    /// A map fetched from another node, newer than that of the members group's replica here. An
    /// evicted node needs it, since it receives no more changes.
    newer_map: RwLock<Option<ClusterMap>>,
    /// Whether the newest map has evicted this node.
    evicted: AtomicBool,
    /// The oldest version of the protocol at which this node serves.
    oldest_version: ProtocolVersion,
    /// Whether the newest map has a version of the protocol that this release only replays.
    awaits_upgrade: AtomicBool,
    /// The last probe of a member that is newer than the map: its id, its name, and the time.
    unknown_prober: Mutex<Option<(NodeId, String, Instant)>>,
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
        quarantine: Arc<Quarantine>,
    ) -> Self {
        let slot_count = AtomicUsize::new(shards.len());
        shards.resize_with(SHARDS_MAX.into(), ReplicaSlot::empty);
        let groups = Self {
            node,
            info: config.info.clone(),
            oldest_version: config.versions().oldest,
            addresses: Arc::clone(peers.addresses()),
            identity: peers.identity().clone(),
            requested_restart: watch::Sender::default(),
            layout,
            quarantine,
            checkpoints: Checkpoints::default(),
            slot_count,
            members_group: ReplicaSlot::with(members_group),
            shards: shards.into(),
            newer_map: RwLock::new(None),
            evicted: AtomicBool::new(false),
            awaits_upgrade: AtomicBool::new(false),
            unknown_prober: Mutex::default(),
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

    /// Keeps a [checkpoint](super::checkpoints) of a replica that a recovery has outdated, unless the survivor is known to
    /// have had all its writes. Returns whether the replica may be discarded.
    #[must_use]
    pub(crate) async fn keep_checkpoint<S: StateMachine>(&self, outdated: &RaftGroup<S>) -> bool {
        let Some((store, end)) = outdated.store().zip(LogEnd::of(outdated)) else {
            return true;
        };
        let all = || self.replicas().filter_map(|it| LogEnd::of(&it)).collect();
        self.map(|map| end.is_continued(map))
            || self.checkpoints.keep(store.journal(), end, all).await
    }

    /// Whether `outdated` stays only because its checkpoint has failed.
    pub(crate) fn lacks_checkpoint<S: StateMachine>(&self, outdated: &RaftGroup<S>) -> bool {
        LogEnd::of(outdated).is_some_and(|end| self.checkpoints.has_failed_for(end))
    }

    /// A shard whose copy this node cannot store, with the cause.
    pub(crate) fn failed_copy(&self) -> Option<(ShardId, String)> {
        let is_outdated = |shard| {
            self.slot(shard)
                .is_some_and(ReplicaSlot::has_outdated_state)
        };
        let checkpoint = self.checkpoints.failure();
        checkpoint
            .filter(|(shard, _)| is_outdated(*shard))
            .or_else(|| {
                self.shards()
                    .find_map(|(shard, slot)| Some((shard, slot.replica()?.receive_failure()?)))
            })
    }

    /// Reads the newest cluster map that this node has.
    pub(crate) fn map<R>(&self, read: impl FnOnce(&ClusterMap) -> R) -> R {
        // No code panics while it holds the lock.
        let newer = self
            .newer_map
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        self.members_group().read_with(|map| match &*newer {
            Some(newer) if newer.revision() > map.revision() => read(newer),
            _ => read(map),
        })
    }

    /// The epoch of `shard` in this node's replica of the members group.
    ///
    /// The node takes no replica of a later epoch from others. After a restart that replica would lie beside the map
    /// and the children from before its recovery, and a further recovery would mix them.
    pub(crate) fn stored_epoch(&self, shard: ShardId) -> Epoch {
        self.members_group().read_with(|map| map.shard_epoch(shard))
    }

    /// Keeps `map` beside the members group's replica, unless a newer one is kept already.
    pub(crate) fn adopt_map(&self, map: ClusterMap) {
        // The sender may have diverged since its handshake.
        if self.identity.history().has_diverged_from(&map.history()) {
            return;
        }
        {
            let mut newer = self
                .newer_map
                .write()
                .unwrap_or_else(PoisonError::into_inner);
            if newer.as_ref().map(ClusterMap::revision) < Some(map.revision()) {
                *newer = Some(map);
            }
        }
        self.follow_map();
    }

    /// Takes all groups with their epochs, the layout, the addresses and this node's eviction from the newest map.
    /// Requests check them without a look at the map.
    ///
    /// A recovery takes effect at this node here: the replicas and the splits of earlier epochs cease to count.
    pub(crate) fn follow_map(&self) {
        self.map(|map| {
            self.quarantine.follow(self.node, map);
            self.awaits_upgrade
                .store(map.protocol() < self.oldest_version, Ordering::Relaxed);
            let listed = map.addresses().map(|Address { node, addr }| {
                let name = node_name(map, node);
                (node, Listing { name, addr })
            });
            self.addresses.set_listed(listed.collect());
            self.identity.advance_history(map.history());
            self.members_group
                .set_map_epoch(map.members_placement().epoch);
            for (shard, slot) in map.placed_shards().zip(&self.shards) {
                if let Some(placement) = map.placement(shard) {
                    slot.set_map_epoch(placement.epoch);
                }
            }
            self.slot_count
                .fetch_max(map.placed_shards().len(), Ordering::Release);
            for (shard, slot) in self.shards().skip(map.placed_shards().len()) {
                slot.set_map_epoch(map.shard_epoch(shard));
            }
            self.layout.follow(map);
        });
        let eviction = self.eviction();
        let was_evicted = self.evicted.swap(eviction.is_some(), Ordering::Relaxed);
        match eviction.filter(|_| !was_evicted) {
            Some(ExitReason::Superseded(_)) => {
                tracing::error!(
                    name = self.info.name,
                    "another node has taken this node's name"
                );
            }
            Some(_) => tracing::warn!(
                "this node was removed from the cluster: it serves no clients, and ends once no shard needs it"
            ),
            None => {}
        }
    }

    /// Whether this node must serve nothing until the cluster's version has [risen](crate::node::membership::upgrade).
    pub(crate) fn awaits_upgrade(&self) -> bool {
        self.awaits_upgrade.load(Ordering::Relaxed)
    }

    /// The cluster's `epoch`, if the other nodes understand it. Otherwise the first epoch.
    pub(crate) fn epoch_to_name(&self, epoch: Epoch) -> Epoch {
        if epoch == Epoch::FIRST || self.map(ClusterMap::protocol) >= CLUSTER_EPOCHS {
            epoch
        } else {
            Epoch::FIRST
        }
    }

    /// Why this node is no member in the newest map.
    pub(crate) fn eviction(&self) -> Option<ExitReason> {
        self.map(|map| find_eviction(map, self.node, &self.info.name))
    }

    /// Whether another node has taken this node's name, or it was removed.
    pub(crate) fn is_evicted(&self) -> bool {
        self.evicted.load(Ordering::Relaxed)
    }

    /// Whether this node is evicted, and not even departing. A recovery may then never have asked it, so its outdated
    /// replicas may be newer than the recovered ones. The node deletes none of them, and exits with them.
    pub(crate) fn is_disowned(&self) -> bool {
        self.map(|map| map.has_disowned(self.node))
    }

    /// Proposes a change of the cluster map. Fails unless this node leads the members group.
    pub(crate) async fn propose_map_change(
        &self,
        command: MapCommand,
    ) -> Result<MapReply, ProposeError> {
        let deadline = Instant::now() + MEMBERS_PROPOSE_TIMEOUT;
        let members_group = self.members_group.current_replica();
        let members_group = members_group.ok_or(ProposeError::NotLeader { leader: None })?;
        members_group.propose(command, deadline).await
    }

    /// Whether the newest map has another peer address for this node.
    pub(crate) fn is_moving(&self) -> bool {
        let is_other = |listed: &NodeInfo| listed.peer_addr != self.info.peer_addr;
        self.map(|map| map.info(self.node).is_some_and(is_other))
    }

    /// Whether the cluster map places a replica of `shard` on this node.
    pub(crate) fn should_hold(&self, shard: ShardId) -> bool {
        self.map(|map| {
            let placement = map.placement(shard);
            placement.is_some_and(|placement| placement.voters.contains(&self.node))
        })
    }

    /// Records that the member `from` has probed this node.
    pub(crate) fn record_probe(&self, from: NodeId, name: &str) {
        if from > self.map(ClusterMap::last_node_id) {
            let mut prober = self
                .unknown_prober
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            *prober = Some((from, name.to_owned(), Instant::now()));
        }
    }

    /// The name of a running member that has joined after this node's map.
    pub(crate) fn missed_member(&self) -> Option<String> {
        let (node, name, at) = self
            .unknown_prober
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()?;
        (node > self.map(ClusterMap::last_node_id) && at.elapsed() < PROBE_LIFETIME).then_some(name)
    }

    /// The addresses of all other members and departing nodes.
    pub(crate) fn other_nodes(&self) -> Vec<Address> {
        let others = |map: &ClusterMap| map.addresses().filter(|to| to.node != self.node).collect();
        self.map(others)
    }

    /// The addresses of all other nodes that may hold a replica: those of the map, and the members of the
    /// groups here.
    pub(crate) fn other_holders(&self) -> Vec<Address> {
        let mut holders = self.members_group().status().membership.members;
        for replica in self.replicas() {
            holders.extend(replica.status().membership.members);
        }
        holders.extend(self.other_nodes().into_iter().map(|to| (to.node, to.addr)));
        holders.remove(&self.node);
        let holders = holders.into_iter();
        holders.map(|(node, addr)| Address { node, addr }).collect()
    }

    /// The addresses of all other members.
    pub(crate) fn other_members(&self) -> Vec<Address> {
        self.map(|map| {
            let others = map.members().iter();
            let others = others.filter(|(name, _)| **name != self.info.name);
            let others = others.map(|(_, member)| Address {
                node: member.node,
                addr: member.info.peer_addr.clone(),
            });
            others.collect()
        })
    }
}
