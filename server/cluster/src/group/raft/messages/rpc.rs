//! The messages between replicas, encoded with
//! [postcard](https://postcard.jamesmunns.com/wire-format). Each is one request of the transport
//! with one response.
//!
//! A request begins with the [creation](crate::group::ReplicaId::created) of the replica that it is
//! addressed to, because the node may hold a later replica by now.
//!
//! A snapshot is sent in chunks, in order, each after a [`ChunkHeader`]. The response to the last
//! chunk comes after the snapshot is installed.
//!
//! The types of this module define the format, so that no release of openraft can change it. The order of all variants
//! and fields is part of the format. The tests hold recorded bytes of each message.

use bytes::Bytes;
use openraft::raft::{
    self, AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError,
    TransferLeaderRequest,
};
use serde::{Deserialize, Serialize};

use crate::{
    codec::{InvalidRecord, decode_prefix, encode},
    group::{
        LogPosition, ReplicaId, StateMachine,
        raft::{
            state::entry_format::{Entry, Membership, load_entry, store_entry},
            types::{LogId, SnapshotMeta, StoredMembership, TypeConfig, VoteOf, log_id, position},
        },
    },
    transport::Refusal,
};

#[cfg(test)]
mod tests;

/// Splits a request's body into the creation of the replica that it is addressed to, and the rest.
pub(in crate::group::raft) fn split_target(body: &Bytes) -> Option<(LogPosition, Bytes)> {
    decode_prefix(body)
}

/// Every error of openraft itself stops the replica.
pub(in crate::group::raft) fn shutting_down(_: impl std::error::Error) -> Refusal {
    Refusal::ShuttingDown
}

/// Encodes a leader's request to the replica that was `created` at this position.
pub(in crate::group::raft) fn encode_append<S: StateMachine>(
    created: LogPosition,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Bytes {
    encode(&(
        created,
        RaftRequest::Append(AppendRequest::new::<S>(request)),
    ))
}

/// A request to another replica of a group whose commands are `C`.
#[derive(Serialize, Deserialize)]
pub(in crate::group::raft) enum RaftRequest<C> {
    Append(AppendRequest<C>),
    Vote(VoteRequest),
    PreVote(VoteRequest),
    /// The response is a `Result<(), TransferError>`.
    TransferLeader(TransferRequest),
    /// Asks whether the node can receive a snapshot. The response is a `bool`.
    CanReceiveSnapshot,
    SnapshotChunk(ChunkHeader),
}

/// A vote for a candidate in a term.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(into = "VoteFields", try_from = "VoteFields")]
pub(in crate::group::raft) struct Vote(pub(in crate::group::raft) VoteOf);

#[derive(Serialize, Deserialize)]
struct VoteFields {
    term: u64,
    /// Always present.
    candidate: Option<ReplicaId>,
    is_elected: bool,
}

impl From<Vote> for VoteFields {
    fn from(Vote(vote): Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            candidate: Some(vote.leader_id.voted_for),
            is_elected: vote.committed,
        }
    }
}

impl TryFrom<VoteFields> for Vote {
    type Error = InvalidRecord;

    fn try_from(fields: VoteFields) -> Result<Self, InvalidRecord> {
        let candidate = fields.candidate.ok_or(InvalidRecord::Malformed)?;
        Ok(Self(VoteOf {
            committed: fields.is_elected,
            ..VoteOf::new(fields.term, candidate)
        }))
    }
}

/// A leader's entries, or its heartbeat if there are none.
#[derive(Serialize, Deserialize)]
pub(in crate::group::raft) struct AppendRequest<C> {
    leader: Vote,
    /// The entry before the first one of this request.
    previous: Option<LogPosition>,
    entries: Vec<Entry<C>>,
    committed: Option<LogPosition>,
}

impl<C: Send + Sync + 'static> AppendRequest<C> {
    pub(in crate::group::raft) fn new<S: StateMachine<Command = C>>(
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Self {
        Self {
            leader: Vote(request.vote),
            previous: request.prev_log_id.as_ref().map(position),
            entries: request.entries.iter().map(store_entry::<S>).collect(),
            committed: request.leader_commit.as_ref().map(position),
        }
    }

    pub(in crate::group::raft) fn load<S: StateMachine<Command = C>>(
        self,
    ) -> Result<AppendEntriesRequest<TypeConfig>, InvalidRecord> {
        Ok(AppendEntriesRequest {
            vote: self.leader.0,
            prev_log_id: self.previous.map(log_id),
            entries: self
                .entries
                .into_iter()
                .map(load_entry::<S>)
                .collect::<Result<_, _>>()?,
            leader_commit: self.committed.map(log_id),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(in crate::group::raft) enum AppendResponse {
    /// The follower holds all entries of the request.
    Success,
    /// No node sends this variant. It keeps the numbers of the later ones.
    Reserved,
    /// The follower lacks the entry before the first one of the request.
    Conflict,
    HigherVote(Vote),
}

impl AppendResponse {
    pub(in crate::group::raft) fn new(result: &AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(Vote(*vote)),
        }
    }

    /// The result of a request with the entries after `previous` up to `last`. Returns `None` if that request cannot
    /// have this response.
    pub(in crate::group::raft) fn load(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        match self {
            Self::Success => Some(Ok(last)),
            Self::Reserved => None,
            Self::Conflict => Some(Err(AppendError::Conflict {
                log_id: previous?,
                hint: None,
            })),
            Self::HigherVote(Vote(vote)) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(in crate::group::raft) struct VoteRequest {
    candidate: Vote,
    last: Option<LogPosition>,
    /// Whether the leader of the previous term has asked the candidate to take over.
    is_transfer: bool,
}

impl VoteRequest {
    pub(in crate::group::raft) fn new(request: &raft::VoteRequest<TypeConfig>) -> Self {
        Self {
            candidate: Vote(request.vote),
            last: request.last_log_id.as_ref().map(position),
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// `own_vote` is the candidate and the term of the receiver's latest vote. A term has one leader, so a transfer
    /// comes from the receiver's leader if it is for the next term.
    pub(in crate::group::raft) fn load(
        self,
        own_vote: Option<(ReplicaId, u64)>,
    ) -> raft::VoteRequest<TypeConfig> {
        let Vote(vote) = self.candidate;
        let leader =
            own_vote.filter(|(_, term)| self.is_transfer && term + 1 == vote.leader_id.term);
        raft::VoteRequest {
            vote,
            last_log_id: self.last.map(log_id),
            leadership_transfer_from: leader
                .map(|(leader, term)| VoteOf::new_committed(term, leader)),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(in crate::group::raft) struct VoteResponse {
    /// The voter's vote after the request.
    vote: Vote,
    pub(super) is_granted: bool,
    last: Option<LogPosition>,
}

impl VoteResponse {
    pub(in crate::group::raft) fn new(response: &raft::VoteResponse<TypeConfig>) -> Self {
        Self {
            vote: Vote(response.vote),
            is_granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(position),
        }
    }

    pub(in crate::group::raft) fn load(self) -> raft::VoteResponse<TypeConfig> {
        raft::VoteResponse::new(self.vote.0, self.last.map(log_id), self.is_granted)
    }
}

/// Tells a voter that its leader hands over to `successor`.
#[derive(Serialize, Deserialize)]
pub(in crate::group::raft) struct TransferRequest {
    leader: Vote,
    successor: ReplicaId,
    /// The leader's last entry, which the successor needs.
    last: Option<LogPosition>,
}

impl TransferRequest {
    pub(in crate::group::raft) fn new(request: &TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            leader: Vote(*request.from_leader()),
            successor: *request.to_node_id(),
            last: request.last_log_id().map(position),
        }
    }

    pub(in crate::group::raft) fn load(self) -> TransferLeaderRequest<TypeConfig> {
        TransferLeaderRequest::new(self.leader.0, self.successor, self.last.map(log_id))
    }
}

/// The reason why a successor does not take over.
#[derive(Serialize, Deserialize)]
pub(super) enum TransferError {
    VoteChanged {
        expected: Vote,
        actual: Vote,
    },
    LacksEntries {
        expected: Option<LogPosition>,
        actual: Option<LogPosition>,
    },
}

impl TransferError {
    pub(in crate::group::raft) fn new(error: &TransferLeaderError<TypeConfig>) -> Self {
        match error {
            TransferLeaderError::VoteChanged { expected, actual } => Self::VoteChanged {
                expected: Vote(*expected),
                actual: Vote(*actual),
            },
            TransferLeaderError::LogNotFlushed { expected, actual } => Self::LacksEntries {
                expected: expected.as_ref().map(position),
                actual: actual.as_ref().map(position),
            },
        }
    }

    pub(in crate::group::raft) fn load(self) -> TransferLeaderError<TypeConfig> {
        match self {
            Self::VoteChanged { expected, actual } => TransferLeaderError::VoteChanged {
                expected: expected.0,
                actual: actual.0,
            },
            Self::LacksEntries { expected, actual } => TransferLeaderError::LogNotFlushed {
                expected: expected.map(log_id),
                actual: actual.map(log_id),
            },
        }
    }
}

/// Identifies the chunk that follows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "ChunkFields", try_from = "ChunkFields")]
pub(in crate::group::raft) struct ChunkHeader {
    /// The vote of the sending leader.
    pub(in crate::group::raft) vote: VoteOf,
    pub(in crate::group::raft) meta: SnapshotMeta,
    /// Starts at 0.
    pub(in crate::group::raft) number: u64,
}

#[derive(Serialize, Deserialize)]
struct ChunkFields {
    leader: Vote,
    last: Option<LogPosition>,
    membership_position: Option<LogPosition>,
    membership: Membership,
    /// Always 0.
    reserved: u8,
    number: u64,
}

impl From<ChunkHeader> for ChunkFields {
    fn from(ChunkHeader { vote, meta, number }: ChunkHeader) -> Self {
        Self {
            leader: Vote(vote),
            last: meta.last_log_id.as_ref().map(position),
            membership_position: meta.last_membership.log_id().as_ref().map(position),
            membership: Membership::new(meta.last_membership.membership()),
            reserved: 0,
            number,
        }
    }
}

impl TryFrom<ChunkFields> for ChunkHeader {
    type Error = InvalidRecord;

    fn try_from(fields: ChunkFields) -> Result<Self, InvalidRecord> {
        let last_membership = match fields.membership_position {
            Some(at) => StoredMembership::new(Some(log_id(at)), fields.membership.load()?),
            None => StoredMembership::default(),
        };
        Ok(Self {
            vote: fields.leader.0,
            meta: SnapshotMeta {
                last_log_id: fields.last.map(log_id),
                last_membership,
            },
            number: fields.number,
        })
    }
}

/// The response to a chunk.
#[derive(Serialize, Deserialize)]
pub(in crate::group::raft) enum ChunkResponse {
    /// The next chunk may be sent.
    Continue,
    /// The snapshot was installed, or ignored because there is a newer leader. Has the receiver's vote.
    Finished(Vote),
    /// The chunk was out of order, or the node is receiving another snapshot. The sender must start
    /// again later.
    Rejected,
    /// Like `Rejected`, and the replica asks for its [replacement](crate::group::raft::snapshots::replacement).
    LacksMemory,
}
