//! The splits that this node knows of, in the present [epoch of its cluster](ClusterMap::cluster_epoch).
//!
//! A node learns of a split from its replica of the parent, from the cluster map, or from the response of a node that
//! knows of it. So it knows all splits of a shard before it shows a reply of that shard to its caller.
//!
//! A recovery may undo a split. So each source names its epoch, and counts only while that epoch is current. In a new
//! epoch the node begins again with the map and with its replicas that are not outdated.
//!
//! The first split of a single shard may bring patterns. Each source tells them together with the number of shards, so
//! no node knows of that split without them.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use parking_lot::RwLock;
use trandb_common::Partitioning;
use trandb_database::shards::founding_layout;
use trandb_engine::{Layout, ShardId};

use crate::{cluster_map::ClusterMap, ids::Epoch};

/// The latest layout that this node knows to be decided. It only grows within an epoch of the cluster.
#[derive(Debug)]
pub(crate) struct KnownLayout {
    founding: Layout,
    /// Spares the requests of a cluster without splits the lock.
    has_split: AtomicBool,
    knowledge: RwLock<Knowledge>,
}

#[derive(Debug)]
struct Knowledge {
    /// The epoch of the cluster.
    epoch: Epoch,
    layout: Layout,
    /// The [epochs](ClusterMap::shard_epoch) of the map's shards, followed by that of all other shards. Empty until the
    /// node has a map.
    shard_epochs: Vec<Epoch>,
    /// The layout that each replica here proves, with the replica's epoch. Includes outdated replicas.
    proofs: BTreeMap<ShardId, (Epoch, Layout)>,
}

impl Knowledge {
    fn learn(&mut self, layout: Layout) {
        if layout.count() > self.layout.count() {
            self.layout = layout;
        }
    }

    /// The layout that the replica of `shard` proves, unless the replica is outdated.
    fn current_proof(&self, shard: ShardId) -> Option<Layout> {
        let (epoch, layout) = self.proofs.get(&shard)?;
        let placed = self.shard_epochs.get(usize::from(shard.0));
        (epoch >= placed.or(self.shard_epochs.last())?).then_some(*layout)
    }
}

impl KnownLayout {
    pub(crate) fn new(founding: Layout) -> Self {
        Self {
            founding,
            has_split: AtomicBool::new(false),
            knowledge: RwLock::new(Knowledge {
                epoch: Epoch::FIRST,
                layout: founding,
                shard_epochs: Vec::new(),
                proofs: BTreeMap::new(),
            }),
        }
    }

    fn update<R>(&self, change: impl FnOnce(&mut Knowledge) -> R) -> R {
        let mut knowledge = self.knowledge.write();
        let result = change(&mut knowledge);
        self.has_split
            .store(knowledge.layout.has_split(), Ordering::SeqCst);
        result
    }

    fn layout_of(&self, count: u16, partitioning: &Partitioning) -> Layout {
        founding_layout(self.founding.count(), partitioning)
            .with_count(count.min(Layout::COUNT_MAX))
    }

    pub(crate) fn get(&self) -> Layout {
        if self.has_split.load(Ordering::SeqCst) {
            self.knowledge.read().layout
        } else {
            self.founding
        }
    }

    /// The layout, with the epoch of the cluster that it belongs to.
    pub(crate) fn with_epoch(&self) -> (Epoch, Layout) {
        let knowledge = self.knowledge.read();
        (knowledge.epoch, knowledge.layout)
    }

    /// The epoch of the cluster that the layout belongs to.
    pub(crate) fn epoch(&self) -> Epoch {
        self.knowledge.read().epoch
    }

    /// The layout of the cluster's plan, which every member knows.
    pub(crate) fn founding(&self) -> Layout {
        self.founding
    }

    /// Makes this a node that has not heard of any split yet.
    #[cfg(feature = "testing")]
    pub(crate) fn forget_splits(&self) {
        self.update(|known| known.layout = self.founding);
    }

    /// Takes the epochs and the splits from the newest map. Forgets the splits of an earlier epoch.
    pub(crate) fn follow(&self, map: &ClusterMap) {
        let (epoch, count) = (map.cluster_epoch(), map.shard_count());
        let shards = (0..).map(ShardId).take(map.placed_shards().len() + 1);
        self.update(|known| {
            if epoch < known.epoch {
                return;
            }
            if epoch > known.epoch {
                (known.epoch, known.layout) = (epoch, self.founding);
            }
            known.shard_epochs.clear();
            let epochs = shards.map(|shard| map.shard_epoch(shard));
            known.shard_epochs.extend(epochs);
            if count > known.layout.count() {
                known.learn(self.layout_of(count.get(), map.partitioning()));
            }
            let proofs = known.proofs.keys();
            let proofs = proofs.filter_map(|shard| known.current_proof(*shard));
            if let Some(layout) = proofs.max_by_key(|layout| layout.count()) {
                known.learn(layout);
            }
        });
    }

    /// Records that the replica of `shard` in `epoch` proves at least `count` shards, which have split by
    /// `partitioning`.
    pub(crate) fn learn_from_replica(
        &self,
        (shard, epoch): (ShardId, Epoch),
        count: u16,
        partitioning: &Partitioning,
    ) {
        let layout = self.layout_of(count, partitioning);
        self.update(|known| {
            known.proofs.insert(shard, (epoch, layout));
            if let Some(layout) = known.current_proof(shard) {
                known.learn(layout);
            }
        });
    }

    /// Drops the proof of a deleted replica. The layout stays.
    pub(crate) fn forget_replica(&self, shard: ShardId) {
        self.update(|known| known.proofs.remove(&shard));
    }

    /// Records the splits in the response to a request that was sent in the cluster's `epoch`. Returns `false` if
    /// they are news from an epoch that has ended.
    pub(crate) fn learn_from_peer(
        &self,
        epoch: Epoch,
        count: u16,
        partitioning: &Partitioning,
    ) -> bool {
        count <= self.get().count().get()
            || self.update(|known| {
                let is_current = epoch == known.epoch;
                if is_current {
                    known.learn(self.layout_of(count, partitioning));
                }
                is_current
            })
    }
}
