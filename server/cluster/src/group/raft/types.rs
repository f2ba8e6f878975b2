//! The types that openraft is configured with.
//!
//! None of them depends on the state machine, so openraft is compiled once for the shards and the cluster map.

use std::{any::Any, fmt, sync::Arc};

use openraft::{
    RaftTypeConfig,
    impls::{
        BoxedErrorSource, Entry, EntryPayload, InlineBatch, OneshotResponder, Vote, leader_id_std,
    },
    vote::RaftLeaderId,
};

use super::runtime::Runtime;
use crate::group::{LogPosition, ReplicaId, StateMachine};

/// The openraft types. Uses Raft's standard mode of one leader per term.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Proposal;
    /// A [`StateMachine::Reply`], or `None` for entries without a command.
    type R = Option<Box<dyn Any + Send + Sync>>;
    type NodeId = ReplicaId;
    /// The peer address.
    type Node = String;
    type Term = u64;
    type LeaderId = leader_id_std::LeaderId<u64, ReplicaId>;
    type Vote = Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<ReplicaId, String>;
    type Payload = EntryPayload<Self::D, Membership>;
    type Entry = Entry<LeaderTerm, Self::Payload>;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = OneshotResponder<Self, T>
    where
        T: Send + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = BoxedErrorSource;
}

/// The part of a leader's id that is stored in the log.
pub(super) type LeaderTerm = <leader_id_std::LeaderId<u64, ReplicaId> as RaftLeaderId>::Committed;

pub(super) type EntryOf = <TypeConfig as RaftTypeConfig>::Entry;
pub(super) type LogId = openraft::LogId<LeaderTerm>;
pub(super) type VoteOf = Vote<leader_id_std::LeaderId<u64, ReplicaId>>;
pub(super) type Membership = openraft::Membership<ReplicaId, String>;
pub(super) type StoredMembership = openraft::StoredMembership<LeaderTerm, Membership>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<LeaderTerm, Membership>;

pub(super) fn position(id: &LogId) -> LogPosition {
    LogPosition {
        term: id.committed_leader_id().term,
        index: id.index(),
    }
}

pub(super) fn log_id(position: LogPosition) -> LogId {
    LogId::new(LeaderTerm::new(position.term), position.index)
}

/// A [`StateMachine::Command`] in the log, with the state machine's answers about it. Entries are cloned for every
/// follower and for applying, so the command is shared.
///
/// openraft logs entries, and commands hold the keys and values of users. So a proposal prints nothing of its command.
#[derive(Clone)]
pub(super) struct Proposal {
    command: Arc<dyn Any + Send + Sync>,
    pub(super) bytes: usize,
    pub(super) needs_sync: bool,
    pub(super) needs_stored_commit: bool,
    pub(super) may_linger: bool,
}

impl Proposal {
    pub(super) fn new<S: StateMachine>(command: Arc<S::Command>) -> Self {
        Self {
            bytes: S::command_bytes(&command),
            needs_sync: S::needs_sync(&command),
            needs_stored_commit: S::needs_stored_commit(&command),
            may_linger: S::may_linger(&command),
            command,
        }
    }

    /// Returns the command. `S` must be the state machine of the proposal's group.
    pub(super) fn command<S: StateMachine>(&self) -> Arc<S::Command> {
        let command = Arc::clone(&self.command).downcast();
        command.expect("a group has one type of commands")
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("command")
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
