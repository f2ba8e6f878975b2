//! Requests to a shard, their responses and errors.

use serde::{Deserialize, Serialize};
use trandb_common::{Key, TransactionId, wire::ListedKey};
use trandb_engine::{
    AttemptId, BackupPage, Command, InDoubtAttempt, LogTime, ReadReply, Reply, Shard,
    TransactionStatus, UnfinalizedCommit,
};

use crate::{
    group::{ProposeError, ReadError},
    protocol::{self, ProtocolVersion},
    transport::Address,
};

/// Reasons why a shard did not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RequestError {
    /// No leader with a majority was found before the deadline. Nothing changed.
    #[error("no majority of the shard's replicas answers")]
    Unavailable,
    /// Too many requests are in progress. Nothing changed.
    #[error("the shard has too many requests in progress")]
    Overloaded,
    /// The command or its response exceeds the size limit. Nothing changed.
    #[error("{bytes} bytes exceed the size limit")]
    TooLarge {
        /// Approximate size.
        bytes: u64,
    },
    /// The command needs more memory than the leader or another voter has left. Nothing changed.
    #[error("the memory limit of {limit} bytes is reached: {used} bytes are used")]
    MemoryFull {
        /// The limit of that node, in bytes.
        limit: u64,
        /// The memory that it uses, in bytes.
        used: u64,
    },
    /// The command was sent or proposed, and its reply was lost. Only
    /// [`Router::execute`](crate::node::Router::execute) returns this.
    #[error("the outcome of the command is unknown: it may still be applied")]
    Unknown,
    /// The disk of the leader or of another voter is full. Nothing changed.
    #[error("a disk is full")]
    DiskFull,
}

impl RequestError {
    /// Whether the command certainly has no effect, now or later. Otherwise it may have been
    /// applied, or may still be (I7).
    pub fn changed_nothing(&self) -> bool {
        match self {
            Self::Unavailable
            | Self::Overloaded
            | Self::DiskFull
            | Self::TooLarge { .. }
            | Self::MemoryFull { .. } => true,
            Self::Unknown => false,
        }
    }
}

/// Selects keys that start with `prefix` and lie between `after` and `before`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListQuery {
    /// Any text, not necessarily a valid key.
    pub prefix: String,
    /// Exclusive lower bound.
    pub after: Option<Key>,
    /// Exclusive upper bound.
    pub before: Option<Key>,
    /// Maximum number of keys, at most [`LIST_LIMIT_MAX`](trandb_common::limits::LIST_LIMIT_MAX).
    pub limit: usize,
}

/// Transactions that their coordinators left unfinished at a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unresolved {
    /// Prepared attempts without a decision.
    pub in_doubt: Vec<InDoubtAttempt>,
    /// Committed transactions that some participants may not have finalized.
    pub unfinalized: Vec<UnfinalizedCommit>,
}

/// A request to a shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum ShardRequest {
    Execute(Command),
    Read(Key),
    List(ListQuery),
    TransactionStatus(TransactionId),
    Unresolved {
        since: LogTime,
        limit: usize,
    },
    BackupPage {
        attempt: AttemptId,
        after: Option<Key>,
    },
}

/// The response to a [`ShardRequest`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum ShardResponse {
    Executed(Reply),
    Read(ReadReply),
    Listed(Vec<ListedKey>),
    TransactionStatus(Option<TransactionStatus>),
    Unresolved(Unresolved),
    BackupPage(Option<BackupPage>),
}

impl ShardRequest {
    /// Answers a read-only request from the state of the shard. Returns `None` for a command.
    pub(super) fn read_from(&self, shard: &Shard) -> Option<ShardResponse> {
        Some(match self {
            Self::Execute(_) => return None,
            Self::Read(key) => ShardResponse::Read(shard.read(key)),
            Self::List(query) => ShardResponse::Listed(shard.list(
                &query.prefix,
                query.after.as_ref(),
                query.before.as_ref(),
                query.limit.min(trandb_common::limits::LIST_LIMIT_MAX),
            )),
            Self::TransactionStatus(transaction) => {
                ShardResponse::TransactionStatus(shard.transaction_status(*transaction))
            }
            Self::Unresolved { since, limit } => ShardResponse::Unresolved(Unresolved {
                in_doubt: shard.in_doubt(*since, *limit),
                unfinalized: shard.unfinalized(*since, *limit),
            }),
            Self::BackupPage { attempt, after } => {
                ShardResponse::BackupPage(shard.backup_page(*attempt, after.as_ref()))
            }
        })
    }

    /// The version of the protocol that has added this request; `None` if every version has it.
    pub(super) fn added_in(&self) -> Option<ProtocolVersion> {
        matches!(
            self,
            Self::Execute(Command::Backup(_)) | Self::BackupPage { .. }
        )
        .then_some(protocol::BACKUPS)
    }

    pub(super) fn is_command(&self) -> bool {
        matches!(self, Self::Execute(_))
    }
}

/// Reasons why a node's replica did not answer. Nothing changed, except after
/// [`RequestError::Unknown`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RouteError {
    /// The node does not lead the shard, or no majority confirms it. Carries the leader, if known.
    NotLeader(Option<Address>),
    Failed(RequestError),
}

/// The result of a request at one node.
pub(super) type RouteResult = Result<ShardResponse, RouteError>;

impl From<ProposeError> for RouteError {
    fn from(error: ProposeError) -> Self {
        debug_assert!(
            error.not_committed()
                == matches!(
                    error,
                    ProposeError::NotLeader { .. }
                        | ProposeError::Overloaded
                        | ProposeError::TooLarge { .. }
                )
        );
        match error {
            ProposeError::NotLeader { leader } => Self::NotLeader(leader),
            ProposeError::Overloaded => Self::Failed(RequestError::Overloaded),
            ProposeError::TooLarge { bytes } => Self::Failed(RequestError::TooLarge {
                bytes: bytes as u64,
            }),
            ProposeError::LeadershipLost | ProposeError::TimedOut | ProposeError::Stopped => {
                Self::Failed(RequestError::Unknown)
            }
        }
    }
}

impl From<ReadError> for RouteError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeader { leader } => Self::NotLeader(leader),
            ReadError::NoMajority | ReadError::TimedOut => Self::NotLeader(None),
            ReadError::Overloaded => Self::Failed(RequestError::Overloaded),
            ReadError::Stopped => Self::Failed(RequestError::Unavailable),
        }
    }
}
