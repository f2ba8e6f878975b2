//! Applies the log to the state.
//!
//! # Snapshots are taken on demand
//!
//! A snapshot has two purposes: the log before it can be purged, and a replica that needs purged
//! entries gets the state instead. The state is in memory anyway, so purging needs no copy of it:
//! openraft gets a snapshot that consists of metadata alone. A replica that needs the state gets
//! the current one (`snapshot_sender`).
//!
//! Tested with whole groups in `integration-tests/simulation/tests`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, PoisonError, RwLock, RwLockWriteGuard},
};

use futures_util::{Stream, StreamExt as _};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    entry::RaftEntry as _,
    storage::{EntryResponder, RaftStateMachine},
};
use trandb_database::task::run_blocking;
use trandb_engine::Limit;

use super::fingerprints::FingerprintHistory;
use crate::group::{
    ReplicaId, StateMachine,
    raft::{
        disk::store::{SnapshotFile, SnapshotName},
        types::{
            EntryOf, LeaderTerm, LogId, Membership, SnapshotMeta, StoredMembership, TypeConfig,
        },
    },
};

/// A snapshot with its state, or with its metadata alone.
pub(in crate::group::raft) type Snapshot<S> =
    openraft::Snapshot<LeaderTerm, Membership, Option<ReceivedState<S>>>;

/// A state that the leader has sent. Its parts are boxed, since each of openraft's commands has room for it.
pub(in crate::group::raft) struct ReceivedState<S> {
    pub(in crate::group::raft) state: Box<S>,
    /// Its copy on disk, which becomes valid when the state is installed.
    pub(in crate::group::raft) file: Option<Box<SnapshotFile>>,
    /// Whether the state is [hollow](StateMachine::skim_if_short_of_memory). Only the file has all of it then.
    pub(in crate::group::raft) is_hollow: bool,
}

/// The state with its position in the log.
pub(in crate::group::raft) struct AppliedState<S> {
    /// Incremented when the current owner stops or another replica takes over the state. Updates of
    /// earlier owners are rejected.
    generation: u32,
    pub(in crate::group::raft) last_applied: Option<LogId>,
    pub(in crate::group::raft) membership: StoredMembership,
    pub(in crate::group::raft) fingerprints: FingerprintHistory,
    pub(in crate::group::raft) state: S,
    /// Whether `state` is only a placeholder while the real state is being restored. A placeholder has no log position.
    pub(in crate::group::raft) is_hollow: bool,
    /// The number of snapshots that have replaced the state since the start.
    pub(in crate::group::raft) installed_snapshots: usize,
}

impl<S: StateMachine> AppliedState<S> {
    fn apply(&mut self, entry: &EntryOf<S>) -> Option<S::Reply> {
        let id = entry.log_id();
        self.last_applied = Some(id);
        let reply = match &entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(proposal) => Some(self.state.apply(&proposal.0)),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(id), membership.clone());
                None
            }
        };
        self.fingerprints
            .record(id.index(), self.state.fingerprint());
        reply
    }
}

/// The applied state. Clones share the same state.
pub(in crate::group::raft) struct StateMachineStore<S> {
    applied: Arc<RwLock<AppliedState<S>>>,
    /// The generation in which this replica owns the state.
    generation: u32,
}

impl<S> Clone for StateMachineStore<S> {
    fn clone(&self) -> Self {
        Self {
            applied: Arc::clone(&self.applied),
            generation: self.generation,
        }
    }
}

impl<S: StateMachine> StateMachineStore<S> {
    pub(in crate::group::raft) fn new(state: S) -> Self {
        let applied = AppliedState {
            generation: 0,
            last_applied: None,
            membership: StoredMembership::default(),
            installed_snapshots: 0,
            fingerprints: FingerprintHistory::default(),
            state,
            is_hollow: false,
        };
        Self {
            applied: Arc::new(RwLock::new(applied)),
            generation: 0,
        }
    }

    /// Takes over the state for a replica that is the only member of its group. Applies the rest of
    /// the `log` and then `change`.
    pub(in crate::group::raft) fn take_over(
        &self,
        log: &[EntryOf<S>],
        (me, addr): (ReplicaId, String),
        change: impl FnOnce(&mut S),
    ) -> Self {
        let mut applied = self.write();
        applied.generation += 1;
        for entry in log {
            if Some(entry.log_id()) > applied.last_applied {
                let _ = applied.apply(entry);
            }
        }
        let membership = Membership::new(vec![BTreeSet::from([me])], BTreeMap::from([(me, addr)]));
        let membership = membership.expect("its only voter is a member");
        applied.membership = StoredMembership::new(applied.last_applied, membership);
        change(&mut applied.state);
        applied.fingerprints = FingerprintHistory::default();
        Self {
            applied: Arc::clone(&self.applied),
            generation: applied.generation,
        }
    }

    /// Sets the log position of a state that was loaded from disk.
    pub(super) fn set_applied(&self, meta: &SnapshotMeta) {
        let mut applied = self.write();
        applied.last_applied = meta.last_log_id;
        applied.membership = meta.last_membership.clone();
    }

    /// Applies committed entries that were read from disk.
    pub(in crate::group::raft) fn replay(&self, entries: &[EntryOf<S>]) {
        let mut applied = self.write();
        for entry in entries {
            let _ = applied.apply(entry);
        }
    }

    /// Reads the state. No entry is applied meanwhile.
    pub(in crate::group::raft) fn with<R>(&self, read: impl FnOnce(&AppliedState<S>) -> R) -> R {
        // If applying an entry panics, openraft stops the replica, and no read passes the barrier
        // any more.
        read(&self.applied.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn write(&self) -> RwLockWriteGuard<'_, AppliedState<S>> {
        self.applied.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the state, unless this replica has stopped or another one has taken over the state.
    pub(in crate::group::raft) fn update<R>(
        &self,
        change: impl FnOnce(&mut AppliedState<S>) -> R,
    ) -> Result<R, io::Error> {
        let mut applied = self.write();
        if applied.generation == self.generation {
            Ok(change(&mut applied))
        } else {
            Err(io::Error::other("this replica has stopped"))
        }
    }

    fn snapshot_meta(&self) -> SnapshotMeta {
        self.with(snapshot_meta)
    }

    /// Begins a snapshot of the current state and returns it with its metadata.
    pub(in crate::group::raft) fn begin_snapshot(
        &self,
    ) -> Result<(SnapshotMeta, S::Snapshot), io::Error> {
        let begun = self.update(|applied| {
            (!applied.is_hollow).then(|| (snapshot_meta(applied), applied.state.begin_snapshot()))
        });
        begun?.ok_or_else(|| io::Error::other("this replica is installing a snapshot"))
    }

    /// Replaces the state by one at the position `meta`, or by a hollow one without a position.
    async fn replace_state(
        &self,
        mut state: S,
        meta: Option<&SnapshotMeta>,
    ) -> Result<(), io::Error> {
        let old = self.update(|applied| {
            state.inherit_local_state(&applied.state);
            applied.is_hollow = meta.is_none();
            if let Some(meta) = meta {
                applied.last_applied = meta.last_log_id;
                applied.membership = meta.last_membership.clone();
            }
            applied.fingerprints = FingerprintHistory::default();
            std::mem::replace(&mut applied.state, state)
        })?;
        // Dropping millions of entries takes a while.
        run_blocking(move || drop(old)).await;
        Ok(())
    }

    /// Replaces the state by a `hollow` one, and then uses its memory to read the state in a `file`.
    pub(in crate::group::raft) async fn restore_instead(
        &self,
        hollow: S,
        file: SnapshotName,
    ) -> io::Result<S> {
        self.replace_state(hollow, None).await?;
        let restorer = self.with(|applied| applied.state.begin_restore());
        run_blocking(move || file.restore(restorer)).await
    }

    /// Rejects all further updates by this replica, including those in progress.
    pub(in crate::group::raft) fn detach(&self) {
        let _ = self.update(|applied| {
            applied.state.end_snapshot();
            applied.generation += 1;
        });
    }

    /// Ends the latest snapshot.
    pub(in crate::group::raft) fn end_snapshot(&self) {
        // After a takeover this fails, which protects a snapshot that the new owner may have begun.
        let _ = self.update(|applied| applied.state.end_snapshot());
    }
}

pub(in crate::group::raft) fn snapshot_meta<S>(applied: &AppliedState<S>) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: applied.last_applied,
        last_membership: applied.membership.clone(),
    }
}

/// Builds snapshots that have a log position but no state.
pub(in crate::group::raft) struct MetadataSnapshotBuilder<S: StateMachine>(StateMachineStore<S>);

impl<S: StateMachine> RaftSnapshotBuilder<TypeConfig<S>> for MetadataSnapshotBuilder<S> {
    type SnapshotData = Option<ReceivedState<S>>;

    async fn build_snapshot(&mut self) -> Result<Snapshot<S>, io::Error> {
        Ok(Snapshot::<S> {
            meta: self.0.snapshot_meta(),
            snapshot: None,
        })
    }
}

impl<S: StateMachine> RaftStateMachine<TypeConfig<S>> for StateMachineStore<S> {
    type SnapshotData = Option<ReceivedState<S>>;
    type SnapshotBuilder = MetadataSnapshotBuilder<S>;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok(self.with(|applied| (applied.last_applied, applied.membership.clone())))
    }

    async fn apply<E>(&mut self, entries: E) -> Result<(), io::Error>
    where
        E: Stream<Item = Result<EntryResponder<TypeConfig<S>>, io::Error>> + Unpin + OptionalSend,
    {
        let mut entries = entries.ready_chunks(Limit::ApplyBatch.get());
        while let Some(batch) = entries.next().await {
            let batch = Limit::ApplyBatch
                .take(batch)
                .collect::<Result<Vec<_>, _>>()?;
            let replies: Vec<_> = self.update(|applied| {
                // A reply that nobody awaits is dropped at once: that of an append has the whole value.
                let apply = |(entry, responder)| Some(applied.apply(&entry)).zip(responder);
                batch.into_iter().filter_map(apply).collect()
            })?;
            for (reply, responder) in replies {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> MetadataSnapshotBuilder<S> {
        MetadataSnapshotBuilder(self.clone())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Option<ReceivedState<S>>,
    ) -> Result<(), io::Error> {
        let ReceivedState {
            state,
            file,
            is_hollow,
        } = snapshot.ok_or_else(|| io::Error::other("a snapshot without its state"))?;
        let name = file.as_ref().filter(|_| is_hollow).map(|file| file.name());
        // Held until the state is replaced, so that no snapshot of the old one follows on disk. A shutdown waits for
        // it, so no recovery takes over a hollow state.
        let _lock = match file {
            Some(file) => Some(file.finish().await.map_err(io::Error::other)?),
            None => None,
        };
        let mut state = *state;
        if let Some(name) = name {
            state = self.restore_instead(state, name).await?;
        }
        self.replace_state(state, Some(meta)).await?;
        self.update(|applied| applied.installed_snapshots += 1)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<S>>, io::Error> {
        let meta = self.snapshot_meta();
        let has_any = meta.last_log_id.is_some();
        Ok(has_any.then_some(Snapshot::<S> {
            meta,
            snapshot: None,
        }))
    }
}

#[cfg(test)]
mod tests {
    use trandb_common::{Key, Value};
    use trandb_engine::{Command, Condition, Shard};

    use crate::{
        group::{
            LogPosition,
            raft::types::{Proposal, log_id},
        },
        ids::NodeId,
    };

    use super::*;

    fn entry(index: u64) -> EntryOf<Shard> {
        let command = Command::Put {
            key: Key::new("k").expect("legal"),
            value: Value::try_from(format!("{index}")).expect("legal"),
            condition: Condition::default(),
        };
        EntryOf::<Shard> {
            log_id: log_id(LogPosition { term: 1, index }),
            payload: EntryPayload::Normal(Proposal(Arc::new(command))),
        }
    }

    async fn apply(machine: &mut StateMachineStore<Shard>, index: u64) -> Result<(), io::Error> {
        let entries = [Ok((entry(index), None))];
        machine.apply(futures_util::stream::iter(entries)).await
    }

    #[tokio::test]
    async fn takeover_applies_each_entry_exactly_once() {
        let mut old = StateMachineStore::new(Shard::new(1));
        apply(&mut old, 0).await.expect("applied");
        let log = [entry(0), entry(1), entry(2)];
        let me = (ReplicaId::first(NodeId(7)), "here".to_owned());
        let mut new = old.take_over(&log, me, |shard| shard.begin_epoch(2));
        let writes = |machine: &StateMachineStore<Shard>| {
            machine.with(|applied| {
                let listed = applied.state.list(&trandb_engine::ListQuery::new("", 9));
                (listed[0].version.epoch, listed[0].version.counter)
            })
        };
        assert_eq!(writes(&new), (2, 3), "each entry once");
        let meta = new.snapshot_meta();
        assert_eq!(meta.last_log_id, Some(log[2].log_id()));
        assert_eq!(meta.last_membership.log_id(), &meta.last_log_id);
        assert_eq!(
            meta.last_membership.voter_ids().collect::<Vec<_>>(),
            [ReplicaId::first(NodeId(7))]
        );
        let late = apply(&mut old, 1).await;
        assert!(late.is_err(), "it belongs to another replica now");
        assert_eq!(writes(&new), (2, 3));
        apply(&mut new, 3).await.expect("applied");
        assert_eq!(writes(&new), (2, 4));
    }

    #[tokio::test]
    async fn stopped_replica_drops_its_snapshot_and_writes() {
        let mut machine = StateMachineStore::new(Shard::new(1));
        apply(&mut machine, 0).await.expect("applied");
        let snapshot = machine.begin_snapshot().expect("of a replica that goes on");
        apply(&mut machine, 1).await.expect("applied");
        let kept =
            |machine: &StateMachineStore<Shard>| machine.with(|it| it.state.snapshot_bytes());
        assert!(kept(&machine) > 0, "the value before");
        machine.detach();
        assert_eq!(kept(&machine), 0, "though it is still being sent");
        drop(snapshot);
        assert!(machine.begin_snapshot().is_err());
        assert!(apply(&mut machine, 2).await.is_err());
    }
}
