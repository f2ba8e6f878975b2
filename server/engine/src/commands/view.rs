//! The commands and queries of views. A *view* is one shard's part of a snapshot or a backup: the keys of
//! a prefix, as they were at one moment of all shards.
//!
//! A *lock round* fixes that moment (I18). It is a read-only transaction under two-phase locking:
//!
//! 1. [`Lock`](ViewStep::Lock) bars new writers of the prefix. It is granted once the prepared ones are finalized.
//! 2. When all shards have granted it, no key of the prefix changes anywhere, and no transaction is half applied.
//! 3. [`Open`](ViewStep::Open) starts to keep before-images, and releases the lock. It fails if the lock was lost.

use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};
use trandb_common::{Key, KeyRange, Ttl, predicate::RangeRead};

use crate::{AttemptId, Folders, ListQuery, ListedEntry, LogTime, RangePart, RangeRow, Withheld};

/// A step of a view. Each may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ViewCommand {
    /// The lock round. Its view has the same id.
    pub view: AttemptId,
    /// The step.
    pub step: ViewStep,
    /// The end of the lock round. The shard unlocks by itself once its log time is later.
    pub expires: LogTime,
    /// The proposer's time.
    pub now: LogTime,
}

/// The steps of a view, in their order.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ViewStep {
    /// Locks the prefix, and starts the change log. Replies: [`Ack`](crate::Reply::Ack) if the keys stand still,
    /// [`Busy`](crate::Reply::Busy), [`Refused`](crate::Reply::Refused), or [`Locked`](crate::Reply::Locked) if the
    /// round must give way to an older writer or to another round, which may wait for it at another shard.
    Lock {
        /// The prefix.
        prefix: String,
        /// The start of the lock round, and its age in the lock queue. The view has no key that was due by then.
        since: LogTime,
    },
    /// Trades the lock for a view with this time to live. Replies: [`Finalized`](crate::Reply::Finalized), or
    /// [`Refused`](crate::Reply::Refused) without a granted lock.
    Open(Ttl),
    /// Drops the lock or the view. Reply: [`Finalized`](crate::Reply::Finalized).
    End,
    /// Like [`Lock`](Self::Lock), for a request that may have waited through earlier rounds. The view has no key that
    /// was due at the grant.
    LockWithAge {
        /// The prefix.
        prefix: String,
        /// The start of the request: its age in the lock queue.
        since: LogTime,
    },
    /// Lets an open view last at least this time from now. Replies: [`Ack`](crate::Reply::Ack), or
    /// [`Refused`](crate::Reply::Refused) if it is not open.
    Extend(Ttl),
    /// Like [`LockWithAge`](Self::LockWithAge), for a view from which no watch will begin. It starts no change log.
    LockWithoutLog {
        /// The prefix.
        prefix: String,
        /// The start of the request: its age in the lock queue.
        since: LogTime,
    },
}

impl ViewStep {
    /// The prefix that the step locks.
    pub fn locked_prefix(&self) -> Option<&str> {
        match self {
            Self::Lock { prefix, .. }
            | Self::LockWithAge { prefix, .. }
            | Self::LockWithoutLog { prefix, .. } => Some(prefix),
            Self::Open(_) | Self::End | Self::Extend(_) => None,
        }
    }
}

/// A read of a view. Its reply has the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ViewRead {
    /// Returns the view's prefix.
    Prefix,
    /// Reads keys.
    Keys(Vec<Key>),
    /// Reads the shard's share of a page, among this many shards.
    Page(RangeRead, NonZeroU16),
    /// Lists keys without their values.
    List(RangeRead),
    /// Counts keys.
    Count(KeyRange),
    /// Like [`Page`](Self::Page), without the large values.
    Outline(RangeRead, NonZeroU16),
    /// Lists keys and folders. Its reply is [`ViewReply::List`].
    Folders(ListQuery, Folders),
}

/// The reply to a [`ViewRead`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ViewReply {
    /// The prefix.
    Prefix(String),
    /// Those of the keys that have a value.
    Keys(Vec<RangeRow>),
    /// The share of the page.
    Page(RangePart),
    /// The keys.
    List(Vec<ListedEntry>),
    /// The number of keys.
    Count(u64),
    /// The share of the page, and the sizes of the values that it lacks.
    Outline(RangePart, Withheld),
}

/// An open view, as an operator sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenView {
    /// The id.
    pub view: AttemptId,
    /// The prefix.
    pub prefix: String,
    /// The time since it was opened, in milliseconds.
    pub age_ms: u64,
    /// The time until it ends.
    pub ttl: Ttl,
}

/// The reason why a view cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ViewError {
    /// The view is not open.
    Ended,
    /// This replica lacks the before-images: they have exceeded their budget, or the replica was copied since.
    Lost,
    /// The read names keys outside the view's prefix.
    Outside,
    /// The values have this many bytes, more than a transaction may read.
    TooMuchRead(u64),
}
