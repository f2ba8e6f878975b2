//! The types that openraft is configured with.

use std::{cmp::Ordering, fmt, marker::PhantomData, sync::Arc};

use openraft::{
    RaftTypeConfig,
    impls::{
        BoxedErrorSource, Entry, EntryPayload, InlineBatch, OneshotResponder, Vote, leader_id_std,
    },
    vote::RaftLeaderId,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::runtime::Runtime;
use crate::group::{LogPosition, ReplicaId, StateMachine};

/// The openraft types for the state machine `S`. Uses Raft's standard mode of one leader per term.
pub(super) struct TypeConfig<S>(PhantomData<fn() -> S>);

impl<S: StateMachine> RaftTypeConfig for TypeConfig<S> {
    type D = Proposal<S::Command>;
    /// `None` for entries without a command.
    type R = Option<S::Reply>;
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

pub(super) type EntryOf<S> = <TypeConfig<S> as RaftTypeConfig>::Entry;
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

/// A command in the log. Entries are cloned for every follower and for applying, so the command is
/// shared.
///
/// openraft logs entries, and commands hold the keys and values of users. So a proposal prints nothing of its
/// command: neither `Debug` nor `Display` requires anything of `C`.
pub(super) struct Proposal<C>(pub(super) Arc<C>);

impl<C> Clone for Proposal<C> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<C> fmt::Debug for Proposal<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("command")
    }
}

impl<C> fmt::Display for Proposal<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl<C: Serialize> Serialize for Proposal<C> {
    fn serialize<Z: Serializer>(&self, serializer: Z) -> Result<Z::Ok, Z::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de, C: Deserialize<'de>> Deserialize<'de> for Proposal<C> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        C::deserialize(deserializer).map(|command| Self(Arc::new(command)))
    }
}

// openraft requires these traits of a type that has no values. Deriving them would require them of
// `S`.

impl<S> fmt::Debug for TypeConfig<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TypeConfig")
    }
}

impl<S> Clone for TypeConfig<S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for TypeConfig<S> {}

impl<S> Default for TypeConfig<S> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<S> PartialEq for TypeConfig<S> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<S> Eq for TypeConfig<S> {}

impl<S> PartialOrd for TypeConfig<S> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<S> Ord for TypeConfig<S> {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}
