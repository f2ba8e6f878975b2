//! The read-only requests to a shard, other than the read of one key.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use trandb_common::{Key, KeyRange, TransactionId, Version, claim::Claim, predicate::Predicates};

use crate::{
    AttemptId, Blocker, ChangePage, ChangeRecord, Check, Extension, FolderQuery, InDoubtAttempt,
    ListQuery, ListedEntry, LockRequest, LogTime, Observation, OpenView, PartSize,
    RangeObservation, SessionQuery, SessionReply, Stamp, TransactionOps, TransactionStatus,
    UnfinalizedCommit, Unsettled, ViewError, ViewRead, ViewReply, Withheld,
};

/// The keys that begin with any of these bytes.
pub type Prefixes = Arc<[Vec<u8>]>;

/// Transactions that their coordinators left unfinished at a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unresolved {
    /// Prepared attempts without a decision.
    pub in_doubt: Vec<InDoubtAttempt>,
    /// Committed transactions that some participants may not have finalized.
    pub unfinalized: Vec<UnfinalizedCommit>,
}

/// A read-only request. Its reply has the same name, or is [`QueryReply::CursorExpired`] if the change log
/// does not have the stamp `after`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// Counts the selected keys, whatever the limit.
    Count(ListQuery),
    /// Finds unlocked keys that are due. Replicas may choose different ones.
    DueKeys {
        /// The reader's time.
        now: LogTime,
        /// Maximum number of keys.
        limit: usize,
    },
    /// Returns the end of the change log, and the undecided attempts that write.
    LogEnd,
    /// Reads the change log.
    Changes {
        /// The last record that the reader has.
        after: Stamp,
        /// The size at which the page ends. Its last record may exceed it.
        bytes: u64,
    },
    /// Finds the vote or the commit of attempts in the change log.
    Linked {
        /// The reader's cursor.
        after: Stamp,
        /// The attempts.
        attempts: Vec<AttemptId>,
    },
    /// Checks that no selected key has changed or was exclusively locked since `after`. A deadline counts only
    /// if the log [records deadlines](crate::Command::LogChangesAndDeadlines).
    Unchanged {
        /// An earlier end of the change log.
        after: Stamp,
        /// The keys.
        range: ListQuery,
        /// The last key of interest, in the order of the listing.
        last: Option<Key>,
    },
    /// The first round of an [optimistic read](crate::OptimisticRead).
    Observe {
        /// The checks and reads of this shard.
        part: Arc<TransactionOps>,
        /// The reader's time.
        now: LogTime,
    },
    /// The second round of an optimistic read.
    Confirm {
        /// The observed versions.
        checks: Vec<Check>,
        /// The shard's latest version at the observation.
        since: Version,
        /// The reader's time.
        now: LogTime,
    },
    /// Finds out why a request has to wait.
    Blocker(Arc<LockRequest>),
    /// Finds the prepared attempts that write a selected key. Some may be committed and answered already, and
    /// listings and counts lack their writes until the finalize.
    PreparedWriters(ListQuery),
    /// Lists the selected keys.
    List(ListQuery),
    /// Returns the status of a transaction, as far as this shard knows it.
    TransactionStatus(TransactionId),
    /// Finds the transactions that their coordinators left unfinished.
    Unresolved {
        /// Only those that began at this log time or earlier.
        since: LogTime,
        /// Maximum number of each kind.
        limit: usize,
    },
    /// Begins a listing or a count of one moment: returns a version below those of all future changes of the selected
    /// keys.
    Mark(ListQuery),
    /// Like [`Observe`](Self::Observe), for ranges.
    ObserveRanges {
        /// The ranges.
        extension: Arc<Extension>,
        /// The reader's time.
        now: LogTime,
    },
    /// Like [`Confirm`](Self::Confirm), for ranges. Its reply is [`QueryReply::Confirm`].
    ConfirmRanges {
        /// The observed ranges, each paired with the number of its keys.
        covered: Vec<(u64, KeyRange)>,
        /// The shard's latest version at the observation.
        since: Version,
        /// The reader's time.
        now: LogTime,
    },
    /// Like [`Blocker`](Self::Blocker), for a request with conditions or ranges. Its reply is
    /// [`QueryReply::Blocker`].
    PredicateBlocker(Arc<LockRequest>, Arc<Predicates>),
    /// Reads a view.
    View(AttemptId, Box<ViewRead>),
    /// Asks about sessions.
    Sessions(SessionQuery),
    /// Tells whether a check [seems to fail](crate::Shard::is_outdated).
    Outdated {
        /// The check.
        check: Check,
        /// The reader's time.
        now: LogTime,
    },
    /// Like [`Changes`](Self::Changes), without the records of this shard alone that have no key of interest. The
    /// last record of the page always stays, so that the reader advances. Its reply is [`QueryReply::Changes`].
    ChangesUnder {
        /// The last record that the reader has.
        after: Stamp,
        /// The size at which the page ends, with the omitted records.
        bytes: u64,
        /// The keys of interest.
        prefixes: Prefixes,
    },
    /// Asks for the entries that a split has left behind.
    Leftovers,
    /// Asks by how much [steady time](crate::Shard::steady_time) lags behind log time.
    SkippedTime,
    /// Asks whether the selected keys that are due at the reader's time are gone for good, so that a listing may leave
    /// them out.
    Expiries(ListQuery),
    /// Like [`ObserveRanges`](Self::ObserveRanges), without the large values of pages.
    OutlineRanges {
        /// The ranges.
        extension: Arc<Extension>,
        /// The reader's time.
        now: LogTime,
    },
    /// Lists the open views.
    Views,
    /// Measures this shard's part of a transaction, for a [`SizeCheck`](crate::SizeCheck).
    Measure {
        /// The keys whose values it returns.
        keys: Vec<Key>,
        /// Its ranges.
        predicates: Arc<Predicates>,
        /// The reader's time.
        now: LogTime,
    },
    /// Lists keys and folders. Its reply is [`QueryReply::List`].
    Folders(Box<FolderQuery>),
    /// Like [`ChangesUnder`](Self::ChangesUnder), for a reader of this log alone. No record links to another shard.
    ///
    /// The changes of a committed transaction appear at the position of its vote, since it has held their keys from
    /// then on. An aborted transaction has no changes. Only an undecided transaction still appears as a
    /// [vote](crate::ChangeRecord::voted_changes).
    OwnChanges {
        /// The last record that the reader has.
        after: Stamp,
        /// The size at which the page ends, with the omitted records.
        bytes: u64,
        /// The keys of interest; `None` for all.
        prefixes: Option<Prefixes>,
    },
    /// Returns the claims.
    Claims,
    /// Returns the claims, also while one of them changes.
    UnsettledClaims,
    /// Checks that no selected key has changed since a [`Mark`](Self::Mark), or is about to change. Its reply is
    /// [`QueryReply::Confirm`].
    ConfirmMark {
        /// The keys, with the time at which they were read.
        range: Box<ListQuery>,
        /// The last key of interest, in the order of the listing.
        last: Option<Key>,
        /// The mark.
        since: Version,
    },
}

/// The state of the due keys of a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiries {
    /// No later command will find any of the due keys.
    Certain,
    /// A command with an earlier time could still find a due key. Ask again after a command with the reader's time.
    Undecided,
    /// A due key is locked, and the lock's holder may still depend on the key or renew it. Ask again after the release.
    Kept,
}

impl Query {
    /// Whether a copy of the shard that is out of date may answer. A wrong reply costs only time.
    pub fn is_hint(&self) -> bool {
        match self {
            Self::DueKeys { .. } | Self::Outdated { .. } => true,
            Self::Sessions(query) => query.is_hint(),
            _ => false,
        }
    }

    /// The keys of an [`Observe`](Self::Observe) or a [`Confirm`](Self::Confirm); none for other queries.
    pub fn observed_keys(&self) -> Vec<Key> {
        match self {
            Self::Observe { part, .. } => part.looked_at().cloned().collect(),
            Self::Confirm { checks, .. } => checks.iter().map(|check| check.key.clone()).collect(),
            _ => Vec::new(),
        }
    }
}

/// The reply to a [`Query`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryReply {
    /// The number of keys.
    Count(u64),
    /// The keys.
    DueKeys(Vec<Key>),
    /// The latest stamp, and the attempts in ascending order.
    LogEnd(Stamp, Vec<AttemptId>),
    /// The next records.
    Changes(ChangePage),
    /// The records of the first attempts, as many as fit into a page; `None` for one that the log lacks.
    Linked(Vec<Option<ChangeRecord>>),
    /// The result of the check.
    Unchanged(bool),
    /// The shard keeps no change log, or has dropped the records.
    CursorExpired,
    /// The state of the keys.
    Observe(Result<Observation, Unsettled>),
    /// Whether the observation has held until now.
    Confirm(Result<(), Unsettled>),
    /// `None` if it is the request's turn.
    Blocker(Option<Blocker>),
    /// The attempts.
    PreparedWriters(Vec<InDoubtAttempt>),
    /// The keys.
    List(Vec<ListedEntry>),
    /// `None` if the shard does not know the transaction.
    TransactionStatus(Option<TransactionStatus>),
    /// The transactions.
    Unresolved(Unresolved),
    /// The version.
    Mark(Version),
    /// The state of the ranges.
    ObserveRanges(Result<RangeObservation, Unsettled>),
    /// The result of the read.
    View(Result<ViewReply, ViewError>),
    /// The sessions or their keys.
    Sessions(SessionReply),
    /// Whether the check seems to fail.
    Outdated(bool),
    /// The snapshots that may still read the leftovers; `None` if there are no leftovers.
    Leftovers(Option<Vec<AttemptId>>),
    /// The lag, in milliseconds.
    SkippedTime(u64),
    /// The state of the due keys.
    Expiries(Expiries),
    /// The state of the ranges, and the sizes of the values that it lacks.
    OutlineRanges(Result<RangeObservation, Unsettled>, Withheld),
    /// The views, ascending by id.
    Views(Vec<OpenView>),
    /// The size.
    Measure(PartSize),
    /// The claims, or `None` while a prepared attempt takes or ends one.
    Claims(Option<Vec<Claim>>),
    /// The claims, and the one that a prepared attempt takes or ends.
    UnsettledClaims(Vec<Claim>, Option<Claim>),
}

impl QueryReply {
    /// Whether a lock has stopped an [`Observe`](Query::Observe) or a [`Confirm`](Query::Confirm).
    pub fn is_locked(&self) -> bool {
        matches!(
            self,
            Self::Observe(Err(Unsettled::Locked)) | Self::Confirm(Err(Unsettled::Locked))
        )
    }
}
