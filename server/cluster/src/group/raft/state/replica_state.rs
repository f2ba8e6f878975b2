//! The log and the state of a replica, without a running Raft.

use std::{collections::BTreeMap, sync::Arc};

use openraft::EntryPayload;

use super::{entry_format::store_entry, log::Log, state_machine_store::StateMachineStore};
use crate::{
    group::{
        LogPosition, ReplicaId, Restart, StateLifecycle, StateMachine,
        raft::{
            disk::{record::Record, store::GroupStore},
            settings::Settings,
            types::{EntryOf, SnapshotMeta, VoteOf, log_id, position},
        },
    },
    ids::{Epoch, GroupId, NodeId},
};

/// The log and the state from which a replica starts.
pub struct ReplicaState<S: StateMachine> {
    pub(in crate::group::raft) group: GroupId,
    pub(in crate::group::raft) epoch: Epoch,
    pub(in crate::group::raft) id: ReplicaId,
    pub(in crate::group::raft) log: Log,
    pub(in crate::group::raft) machine: StateMachineStore<S>,
}

impl<S: StateMachine> ReplicaState<S> {
    /// Creates a replica with an empty log. `state` must be equal on all replicas of the group.
    pub fn new(group: GroupId, epoch: Epoch, id: ReplicaId, state: S, settings: &Settings) -> Self {
        Self {
            group,
            epoch,
            id,
            log: Log::under(
                Arc::clone(&settings.ceiling),
                settings.log_compact_at_bytes,
                settings.log_pinned_bytes_max,
            ),
            machine: StateMachineStore::new(state),
        }
    }

    /// Lets the empty log of a new replica continue after the snapshot that its state comes from.
    pub(in crate::group::raft) fn continue_from(
        &self,
        snapshot: &SnapshotMeta,
        vote: Option<VoteOf>,
    ) {
        self.machine.set_applied(snapshot);
        if let Some(last) = snapshot.last_log_id {
            self.log.purge_through(last);
        }
        if let Some(vote) = vote {
            self.log.replay_vote(vote);
        }
    }

    /// Writes the first entry into the empty log of a new replica: the membership that
    /// [`initialize`](crate::group::RaftGroup::initialize) writes. Unlike that, it starts no election.
    pub fn write_first_membership(
        &self,
        founders: &BTreeMap<NodeId, String>,
        store: Option<&GroupStore>,
    ) {
        let first = |(node, addr): (&NodeId, &String)| (ReplicaId::first(*node), addr.clone());
        let founders: BTreeMap<_, _> = founders.iter().map(first).collect();
        let entry = EntryOf {
            log_id: log_id(LogPosition::default()),
            payload: EntryPayload::Membership(founders.into()),
        };
        if let Some(store) = store {
            store.append(&Record::Append {
                committed: None,
                entries: vec![store_entry::<S>(&entry)],
            });
        }
        self.log.replay_entry(entry).expect("the log is empty");
    }

    /// The epoch of the replica.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The position of the last applied entry.
    pub fn last_applied(&self) -> Option<LogPosition> {
        self.machine.last_applied().as_ref().map(position)
    }

    /// Reads the applied state.
    pub fn read_with<R>(&self, read: impl FnOnce(&S) -> R) -> R {
        self.machine.with(|applied| read(&applied.state))
    }

    /// The commands in the log that are not applied yet.
    pub fn unapplied_commands(&self) -> impl Iterator<Item = Arc<S::Command>> + use<S> {
        let applied = self.machine.last_applied();
        self.log.commands_after::<S>(applied)
    }

    /// Changes the part of the state that is not replicated.
    pub fn update_local_state(&self, change: impl FnOnce(&mut S)) {
        let changed = self.machine.update(|applied| change(&mut applied.state));
        changed.expect("a replica that has not started owns its state");
    }

    /// Lets the replica abstain, because a crash may have shortened its log.
    pub fn abstain(&self, store: &GroupStore) {
        // A replica acknowledges nothing before it has synced a leader's first entry.
        if self.log.last_position().is_none_or(|last| last.term == 0) {
            return;
        }
        store.append(&Record::<()>::Abstain(true));
        self.log.set_abstains(true);
    }

    /// Continues this replica as the sole voter of a new epoch, at the peer address `addr`. A `newer` state replaces
    /// its own.
    pub(in crate::group::raft) fn take_over(
        &self,
        restart: Restart,
        addr: String,
        newer: Option<S>,
        lifecycle: &impl StateLifecycle<S>,
    ) -> Self {
        let Self { group, id, .. } = *self;
        let (log, unapplied) = self.log.take_over();
        let begin_epoch = |state: &mut S| {
            if let Some(newer) = newer {
                *state = newer;
            }
            lifecycle.begin_epoch(state, restart, id.node);
        };
        let machine = self.machine.take_over(&unapplied, (id, addr), begin_epoch);
        Self {
            group,
            epoch: restart.epoch,
            id,
            log,
            machine,
        }
    }
}
