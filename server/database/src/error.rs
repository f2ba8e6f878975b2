//! The errors of all requests but transactions.

use trandb_common::Version;
use trandb_engine::{ClaimRefusal, MutationError, ViewError};

use crate::shards::ShardError;

/// The error of a request. Only after [`Unknown`](Self::Unknown) may the database have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Error {
    /// The key or its shard stayed locked for [`LOCK_WAIT_MAX`](trandb_common::limits::LOCK_WAIT_MAX).
    LockTimeout,
    /// The write exceeds the memory limit.
    MemoryFull {
        /// In bytes.
        limit: u64,
        /// In bytes.
        used: u64,
    },
    /// The disk has no room for the write.
    DiskFull,
    /// The condition failed. Holds the key's current version.
    PreconditionFailed(Option<Version>),
    /// The write does not apply to the key's value.
    Inapplicable(MutationError),
    /// A claim covers the key.
    Claim(ClaimRefusal),
    /// No replica of the key's shard could serve the request in time.
    ShardUnavailable,
    /// The write may have happened, or may still happen.
    Unknown,
    /// A snapshot cannot be read.
    Snapshot(ViewError),
    /// Too many snapshots are open, or wait for their lock round.
    TooManySnapshots,
    /// The session has ended, or never existed.
    SessionEnded,
    /// The session's shard has no room for it now.
    Overloaded,
    /// This node's replica is older than a stale read allows, and the node knows no leader.
    TooStale,
    /// This node has no replica for a stale read, and knows no leader.
    NoReplica,
    /// A restore or a mirror has written only a part of the keys.
    Loading,
}

impl From<ShardError> for Error {
    fn from(error: ShardError) -> Self {
        match error {
            ShardError::LockTimeout => Self::LockTimeout,
            ShardError::MemoryFull { limit, used } => Self::MemoryFull { limit, used },
            ShardError::DiskFull => Self::DiskFull,
            ShardError::Unavailable => Self::ShardUnavailable,
            ShardError::Unknown => Self::Unknown,
        }
    }
}
