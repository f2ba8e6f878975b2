//! Loads a node from its data directory.

use std::sync::Arc;

use parking_lot::Mutex;
use trandb_engine::{Layout, ShardId};
use trandb_storage::{
    DataDir, Fsync, Journal, JournalOptions, JournalReplay, OpenError, ReplayStep, StreamId,
};

use super::{
    AddressHistory, ENTRIES, NodeDisk, OLD_NODE, REJOIN, SYNCED, UNSYNCED,
    addresses::REFUSED_AT,
    node_file::{NODE_STREAM, NodeFile},
};
use crate::{
    bootstrap::Commitment,
    cluster_map::{BootstrapPlan, ClusterMap},
    codec::InvalidRecord,
    group::{
        GroupStore, Replay, ReplayError, ReplicaState, Settings, SlotState, StateMachine as _,
    },
    ids::GroupId,
    limits::SHARDS_MAX,
    node::{config::Config, replicas::replica::Replica},
};

/// The reason why a node cannot use its data directory.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A file cannot be read or written.
    #[error(transparent)]
    Disk(#[from] OpenError),
    /// The files are intact, but their content is not understood.
    #[error("cannot load {path}: {cause}")]
    Record {
        /// The directory.
        path: String,
        /// The defect of the first such record.
        cause: InvalidRecord,
    },
    /// The directory belongs to a node with another name.
    #[error(
        "{path} belongs to the node {name}: start it with `--name {name}`, or choose an empty directory"
    )]
    OtherNode {
        /// The directory.
        path: String,
        /// The name of its node.
        name: String,
    },
    /// The node was founding a cluster at another address, which the other founders have agreed on.
    #[error(
        "{path} has no data yet, and belongs to a node that was founding a cluster at {peer_addr}: start it \
         with `--peer-advertise {peer_addr}`, or choose an empty directory"
    )]
    Founding {
        /// The directory.
        path: String,
        /// The peer address of its node.
        peer_addr: String,
    },
    /// An earlier start at this address has found the node running elsewhere.
    #[error(
        "{path} is an outdated copy: its node was still running when the copy was first started. To move the \
         node, stop it and copy its directory again. To add a node, use another --name and an empty directory"
    )]
    Copy {
        /// The directory.
        path: String,
    },
    /// The directory is an earlier state of a node, whose cluster still runs.
    #[error(
        "{path} is a checkpoint, from which no server starts: read its keys with `trandb-server export`"
    )]
    Checkpoint {
        /// The directory.
        path: String,
    },
}

impl LoadError {
    pub(super) fn of_replay(error: ReplayError, directory: &DataDir) -> Self {
        match error {
            ReplayError::Disk(error) => Self::Disk(error),
            ReplayError::Record(cause) => Self::Record {
                path: directory.path(),
                cause,
            },
        }
    }
}

/// The content of a node's data directory.
pub struct StoredNode {
    pub(in crate::node) disk: NodeDisk,
    pub(in crate::node) commitment: Option<Commitment>,
    /// `None` unless the node is a member.
    pub(in crate::node) groups: Option<StoredGroups>,
    pub(in crate::node) addresses: AddressHistory,
    /// The addresses of the successor, if the node has set its files aside and has yet to join.
    pub(in crate::node) successor: Option<String>,
}

/// The slots of all groups.
pub(in crate::node) struct StoredGroups {
    pub(in crate::node) members_group: Replay<ClusterMap>,
    /// The founding shards, and all others up to the last one with a record.
    pub(in crate::node) shards: Vec<Replay<Replica>>,
    /// See [`NodeFile::fetched_map`].
    pub(in crate::node) fetched_map: Option<ClusterMap>,
    settings: Settings,
}

impl StoredNode {
    /// Loads the node of a directory, which may be new. Blocks for the disk.
    pub fn load(
        directory: &DataDir,
        options: JournalOptions,
        config: &Config,
    ) -> Result<Self, LoadError> {
        let path = directory.path();
        if directory.is_checkpoint() {
            return Err(LoadError::Checkpoint { path });
        }
        let write_error = |cause| OpenError::Io {
            action: "write to",
            path: path.clone(),
            cause,
        };
        if let Some(successor) = directory.property(OLD_NODE) {
            let path = (directory.set_aside((REJOIN, &successor))).map_err(write_error)?;
            tracing::warn!(
                path,
                "kept a checkpoint of the data that a recovery replaces: delete it unless you miss writes"
            );
        }
        let in_directory = |error| LoadError::of_replay(error, directory);
        let (journal, replay) = Journal::open(directory, options)?;
        let journal = Arc::new(journal);
        let file = NodeFile::load(&replay).map_err(in_directory)?;
        let commitment = file.commitment.clone();
        let mut groups = None;
        let mut addresses = AddressHistory::new(config.info.peer_addr.clone());
        if let Some(commitment @ Commitment { plan, node, .. }) = &commitment {
            check_owner(directory, commitment, config)?;
            groups = node.map(|_| StoredGroups::new(plan, &config.settings));
        }
        if let Some(groups) = &mut groups
            && let Some(Commitment {
                me,
                plan,
                node: Some(node),
            }) = &commitment
        {
            groups.replay(replay, plan).map_err(in_directory)?;
            groups.fetched_map.clone_from(&file.fetched_map);
            let me = (*node, me.info.peer_addr.clone());
            let (map, logged) = (groups.map(plan), groups.logged_map(plan));
            addresses = AddressHistory::update(directory, me, (&map, &logged), config)
                .map_err(write_error)?;
            if directory.property(ENTRIES).as_deref() != Some(SYNCED) {
                groups.abstain(&journal)?;
            }
        } else if journal.end().0 > 0 {
            return Err(LoadError::Disk(OpenError::Missing {
                path: format!("{path}/snapshots/{}-0.snapshot", NODE_STREAM.0),
                detail: "it names the node that has written the log".to_owned(),
            }));
        }
        let entries = if journal.options().fsync == Fsync::Always {
            SYNCED
        } else {
            UNSYNCED
        };
        directory
            .set_property(ENTRIES, entries)
            .map_err(write_error)?;
        Ok(Self {
            disk: NodeDisk {
                journal,
                file: Mutex::new(file),
            },
            successor: directory.property(REJOIN).filter(|_| groups.is_none()),
            commitment,
            groups,
            addresses,
        })
    }

    /// The founding layout of the node's cluster; `None` until it has one.
    pub fn founding_layout(&self) -> Option<Layout> {
        let commitment = self.commitment.as_ref()?;
        commitment.node.map(|_| commitment.plan.config.layout())
    }

    /// Whether the directory names a cluster, to which the node belongs or is about to belong.
    pub fn has_cluster(&self) -> bool {
        self.commitment.is_some() || self.successor.is_some()
    }

    /// The journal. The process must end when it [fails](Journal::failed).
    pub fn journal(&self) -> &Arc<Journal> {
        self.disk.journal()
    }
}

/// Checks that the node of `config` may start from the directory.
fn check_owner(
    directory: &DataDir,
    commitment: &Commitment,
    config: &Config,
) -> Result<(), LoadError> {
    let (path, owner, me) = (directory.path(), &commitment.me.info, &config.info);
    if owner.name != me.name {
        let name = owner.name.clone();
        return Err(LoadError::OtherNode { path, name });
    }
    if commitment.node.is_none() && owner.peer_addr != me.peer_addr {
        let peer_addr = owner.peer_addr.clone();
        return Err(LoadError::Founding { path, peer_addr });
    }
    if directory.property(REFUSED_AT).as_ref() == Some(&me.peer_addr) {
        return Err(LoadError::Copy { path });
    }
    Ok(())
}

impl StoredGroups {
    /// Creates the unused slots of a new member.
    pub(in crate::node) fn new(plan: &BootstrapPlan, settings: &Settings) -> Self {
        let shards = (0..plan.config.shards.get()).map(ShardId);
        Self {
            members_group: Replay::new(GroupId::MEMBERS, settings),
            shards: shards
                .map(|shard| Replay::new(GroupId::of_shard(shard), settings))
                .collect(),
            fetched_map: None,
            settings: settings.clone(),
        }
    }

    /// The newest stored map of the cluster that was created from `plan`.
    pub(in crate::node) fn map(&self, plan: &BootstrapPlan) -> ClusterMap {
        self.map_after(plan, |_| {})
    }

    /// The same with all changes in the log. The disk does not tell whether the last entries are committed.
    pub(in crate::node) fn logged_map(&self, plan: &BootstrapPlan) -> ClusterMap {
        let replica = self.members_group.replica.iter();
        let log = replica.flat_map(ReplicaState::unapplied_commands);
        self.map_after(plan, |map| log.for_each(|command| _ = map.apply(&command)))
    }

    fn map_after(&self, plan: &BootstrapPlan, change: impl FnOnce(&mut ClusterMap)) -> ClusterMap {
        let replica = self.members_group.replica.as_ref();
        let mut map =
            replica.map_or_else(|| ClusterMap::new(plan), |it| it.read_with(Clone::clone));
        change(&mut map);
        let fetched = self.fetched_map.clone();
        fetched
            .filter(|it| it.revision() > map.revision())
            .unwrap_or(map)
    }

    /// Continues the streams of all groups that the cluster may come to have, in the order of their ids.
    pub(in crate::node) fn stores(&self, journal: &Arc<Journal>) -> Vec<Arc<GroupStore>> {
        let slots = std::iter::once(self.members_group.slot)
            .chain(self.shards.iter().map(|shard| shard.slot))
            .chain(std::iter::repeat(SlotState::UNUSED));
        let store =
            |(group, slot)| Arc::new(GroupStore::new(Arc::clone(journal), GroupId(group), slot));
        (0..=SHARDS_MAX).zip(slots).map(store).collect()
    }

    /// The shard of a stream, or `None` for the members group.
    pub(super) fn shard(
        &mut self,
        stream: StreamId,
    ) -> Result<Option<&mut Replay<Replica>>, InvalidRecord> {
        let Some(shard) = stream.0.checked_sub(1) else {
            return Ok(None);
        };
        let shard = u16::try_from(shard)
            .ok()
            .filter(|shard| *shard < SHARDS_MAX);
        let shard = shard.ok_or(InvalidRecord::Malformed)?;
        for unused in (0..=shard).skip(self.shards.len()) {
            self.shards.push(Replay::new(
                GroupId::of_shard(ShardId(unused)),
                &self.settings,
            ));
        }
        Ok(self.shards.get_mut(usize::from(shard)))
    }

    pub(super) fn replay(
        &mut self,
        mut replay: JournalReplay,
        plan: &BootstrapPlan,
    ) -> Result<(), ReplayError> {
        while let Some(step) = replay.next_step()? {
            match step {
                ReplayStep::Snapshots(streams) => {
                    for stream in streams.into_iter().filter(|it| *it != NODE_STREAM) {
                        let file = replay.open_snapshot(stream)?;
                        match self.shard(stream)? {
                            Some(shard) => shard.load_snapshot(file)?,
                            None => self.members_group.load_snapshot(file)?,
                        }
                    }
                }
                ReplayStep::Record(record) => match self.shard(record.stream)? {
                    Some(shard) => shard.apply(record.bytes, &plan.config)?,
                    None => self.members_group.apply(record.bytes, plan)?,
                },
            }
        }
        Ok(())
    }

    /// Lets the replicas of shards abstain, durably. The members group syncs all of its entries.
    fn abstain(&self, journal: &Arc<Journal>) -> Result<(), OpenError> {
        tracing::warn!(
            "a crash may have dropped unsynced entries: this node votes again once it has caught up"
        );
        for (shard, store) in self.shards.iter().zip(&self.stores(journal)[1..]) {
            if let Some(replica) = &shard.replica {
                replica.abstain(store);
            }
        }
        journal.sync_first_records()
    }
}
