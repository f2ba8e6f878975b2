//! Applies the log to the state.
//!
//! Tested with whole groups in `integration-tests/simulation/tests`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use openraft::{EntryPayload, entry::RaftEntry as _, storage::EntryResponder};
use parking_lot::{RwLock, RwLockWriteGuard};
use trandb_database::task::run_blocking;

use super::{
    any_machine::{Chunks, Machine},
    fingerprints::FingerprintHistory,
};
use crate::group::{
    ReplicaId, StateMachine,
    raft::{
        disk::store::{SnapshotFile, SnapshotName},
        types::{EntryOf, LogId, Membership, SnapshotMeta, StoredMembership, TypeConfig},
    },
};

/// A state that the leader has sent.
pub(in crate::group::raft) struct ReceivedState<S> {
    pub(in crate::group::raft) state: Box<S>,
    /// Its copy on disk, which becomes valid when the state is installed.
    pub(in crate::group::raft) file: Option<SnapshotFile>,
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
    /// Returns the reply to a command, if it `is_awaited`.
    fn apply(&mut self, entry: &EntryOf, is_awaited: bool) -> Option<S::Reply> {
        let id = entry.log_id();
        self.last_applied = Some(id);
        let reply = match &entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(proposal) if is_awaited => {
                Some(self.state.apply(&proposal.command::<S>()))
            }
            EntryPayload::Normal(proposal) => {
                self.state.apply_unobserved(&proposal.command::<S>());
                None
            }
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
        log: &[EntryOf],
        (me, addr): (ReplicaId, String),
        change: impl FnOnce(&mut S),
    ) -> Self {
        let mut applied = self.write();
        applied.generation += 1;
        for entry in log {
            if Some(entry.log_id()) > applied.last_applied {
                let _ = applied.apply(entry, false);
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
    pub(in crate::group::raft) fn replay(&self, entries: &[EntryOf]) {
        let mut applied = self.write();
        for entry in entries {
            let _ = applied.apply(entry, false);
        }
    }

    /// Reads the state. No entry is applied meanwhile.
    pub(in crate::group::raft) fn with<R>(&self, read: impl FnOnce(&AppliedState<S>) -> R) -> R {
        // If applying an entry panics, openraft stops the replica, and no read passes the barrier
        // any more.
        read(&self.applied.read())
    }

    fn write(&self) -> RwLockWriteGuard<'_, AppliedState<S>> {
        self.applied.write()
    }

    /// The last applied entry.
    pub(in crate::group::raft) fn last_applied(&self) -> Option<LogId> {
        self.applied.read().last_applied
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

    /// Replaces the state by a received one at the position `meta`.
    pub(in crate::group::raft) async fn install(
        self,
        meta: SnapshotMeta,
        received: ReceivedState<S>,
    ) -> io::Result<()> {
        let (mut state, file) = (received.state, received.file);
        let name = file
            .as_ref()
            .filter(|_| received.is_hollow)
            .map(SnapshotFile::name);
        // Held until the state is replaced, so that no snapshot of the old one follows on disk. A shutdown waits for
        // it, so no recovery takes over a hollow state.
        let _lock = match file {
            Some(file) => Some(file.finish_or_fail_journal().await?),
            None => None,
        };
        if let Some(name) = name {
            *state = self.restore_instead(*state, name).await?;
        }
        self.replace_state(*state, Some(&meta)).await?;
        self.update(|applied| applied.installed_snapshots += 1)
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
}

pub(in crate::group::raft) fn snapshot_meta<S>(applied: &AppliedState<S>) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: applied.last_applied,
        last_membership: applied.membership.clone(),
    }
}

impl<S: StateMachine> Machine for StateMachineStore<S> {
    fn snapshot_meta(&self) -> SnapshotMeta {
        self.with(snapshot_meta)
    }

    fn apply(&self, batch: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let replies: Vec<_> = self.update(|applied| {
            let apply = |(entry, responder): EntryResponder<TypeConfig>| {
                Some(applied.apply(&entry, responder.is_some())).zip(responder)
            };
            batch.into_iter().filter_map(apply).collect()
        })?;
        for (reply, responder) in replies {
            responder.send(reply.map(|reply| Box::new(reply) as _));
        }
        Ok(())
    }

    fn begin_snapshot(&self) -> io::Result<(SnapshotMeta, Chunks)> {
        let begun = self.update(|applied| {
            (!applied.is_hollow).then(|| (snapshot_meta(applied), applied.state.begin_snapshot()))
        });
        let (meta, mut cursor) =
            begun?.ok_or_else(|| io::Error::other("this replica is installing a snapshot"))?;
        let store = self.clone();
        let chunks = move |bytes| {
            store
                .update(|it| it.state.next_chunk(&mut cursor, bytes))
                .ok()?
        };
        Ok((meta, Box::new(chunks)))
    }

    fn end_snapshot(&self) {
        // After a takeover this fails, which protects a snapshot that the new owner may have begun.
        let _ = self.update(|applied| applied.state.end_snapshot());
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

    fn entry(index: u64) -> EntryOf {
        let command = Command::Put {
            key: Key::new("k").expect("legal"),
            value: Value::try_from(format!("{index}")).expect("legal"),
            condition: Condition::default(),
        };
        EntryOf {
            log_id: log_id(LogPosition { term: 1, index }),
            payload: EntryPayload::Normal(Proposal::new::<Shard>(Arc::new(command))),
        }
    }

    fn apply(machine: &StateMachineStore<Shard>, index: u64) -> Result<(), io::Error> {
        machine.apply(vec![(entry(index), None)])
    }

    #[test]
    fn takeover_applies_each_entry_exactly_once() {
        let old = StateMachineStore::new(Shard::new(1));
        apply(&old, 0).expect("applied");
        let log = [entry(0), entry(1), entry(2)];
        let me = (ReplicaId::first(NodeId(7)), "here".to_owned());
        let new = old.take_over(&log, me, |shard| shard.begin_epoch(2));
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
        let late = apply(&old, 1);
        assert!(late.is_err(), "it belongs to another replica now");
        assert_eq!(writes(&new), (2, 3));
        apply(&new, 3).expect("applied");
        assert_eq!(writes(&new), (2, 4));
    }

    #[test]
    fn stopped_replica_drops_its_snapshot_and_writes() {
        let machine = StateMachineStore::new(Shard::new(1));
        apply(&machine, 0).expect("applied");
        let snapshot = machine.begin_snapshot().expect("of a replica that goes on");
        apply(&machine, 1).expect("applied");
        let kept =
            |machine: &StateMachineStore<Shard>| machine.with(|it| it.state.snapshot_bytes());
        assert!(kept(&machine) > 0, "the value before");
        machine.detach();
        assert_eq!(kept(&machine), 0, "though it is still being sent");
        drop(snapshot);
        assert!(machine.begin_snapshot().is_err());
        assert!(apply(&machine, 2).is_err());
    }
}
