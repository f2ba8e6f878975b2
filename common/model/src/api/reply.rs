//! The replies to calls, and the changes that watches deliver.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;

use super::{Claim, Id, Key, Range, Version};

/// The reply to a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The request or its response was lost.
    Lost,
    /// An error.
    Failed(Problem),
    /// A response that TranDB must never send.
    Malformed(String),
    /// A success without data.
    Done,
    /// Keys. A read of one key without a value has no row.
    Rows(Rows),
    /// `304`, with the version of the key.
    NotModified(Version),
    /// A number of keys.
    Count(usize),
    /// A write or a transaction has happened.
    Committed(Committed),
    /// The numbers of deleted and of remaining keys, and the last deleted key if some remain.
    Deleted(usize, usize, Option<Key>),
    /// Whether a transaction is committed. `None` while it is in progress.
    Outcome(Option<bool>),
    /// The id of a snapshot, and the position of a watch at its moment.
    Snapshot(Id, String),
    /// The id of a session, and its time to live in seconds.
    Session(Id, u64),
    /// The claims, in the order of the response.
    Claims(Vec<Claim>),
}

impl Reply {
    /// Whether the reply leaves the outcome of a write with an id undecided.
    pub fn is_undecided(&self) -> bool {
        match self {
            Self::Failed(problem) => problem.is_transient(),
            other => *other == Self::Lost,
        }
    }

    /// Whether a write with this reply may have happened, or may happen yet.
    pub fn is_unknown(&self) -> bool {
        match self {
            Self::Failed(problem) => problem.status == 504,
            other => *other == Self::Lost,
        }
    }

    /// The id of the snapshot that the call has opened.
    pub fn snapshot(&self) -> Option<&Id> {
        match self {
            Self::Snapshot(id, _) => Some(id),
            Self::Rows(rows) => rows.snapshot.as_ref(),
            _ => None,
        }
    }

    /// The code of an error.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Failed(problem) => Some(&problem.code),
            _ => None,
        }
    }

    /// The reason of an error.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Failed(problem) => Some(&problem.reason),
            _ => None,
        }
    }
}

/// An error response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Problem {
    /// The status.
    pub status: u16,
    /// The code. The response to a `HEAD` has none.
    pub code: String,
    /// The reason, or the empty text.
    pub reason: String,
    /// The index of the write that does not apply.
    pub write: usize,
    /// The indexes of the checks that have failed, each with the version that its key had.
    pub failed: Vec<(usize, Option<Version>)>,
    /// The ids of the sessions that have ended or are full.
    pub sessions: Vec<Id>,
    /// Whether the error says only that an earlier request with the same id has failed.
    pub names_earlier_request: bool,
}

impl Problem {
    /// Whether the cause is a fault or a limit of the server, rather than the request.
    pub fn is_transient(&self) -> bool {
        matches!(self.status, 503 | 504 | 507)
    }
}

/// A key with a value. Each route shows only some of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Row {
    /// The key.
    pub key: Key,
    /// Its version.
    pub version: Option<Version>,
    /// Its value.
    pub value: Option<Bytes>,
    /// The size of its value.
    pub size: Option<usize>,
    /// The seconds that it has left.
    pub ttl: Option<u64>,
}

/// The keys that a read has found, in the order of the response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(
    clippy::struct_field_names,
    reason = "the other fields describe the rows"
)]
pub struct Rows {
    /// The keys with a value.
    pub rows: Vec<Row>,
    /// The folders of a listing.
    pub folders: Vec<String>,
    /// The last key of a page, if there may be more.
    pub next: Option<Key>,
    /// The range that a page says it covers, and its version.
    pub covered: Option<(Range, Option<Version>)>,
    /// The snapshot for the further pages.
    pub snapshot: Option<Id>,
    /// The age that a stale read reports, if it knows one.
    pub age: Option<Duration>,
}

/// The response to a transaction that is committed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Committed {
    /// The new version of each key that has got a value.
    pub versions: BTreeMap<Key, Version>,
    /// The receipt that acknowledges the outcome.
    pub receipt: Option<String>,
    /// Whether the fields below were left out.
    pub are_results_omitted: bool,
    /// The result of each read.
    pub reads: Vec<Rows>,
    /// The new value of each update.
    pub results: Vec<Bytes>,
    /// The number of keys of each range that was deleted.
    pub deleted: Vec<usize>,
}

/// A change of one key, as a watch delivers it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// What has happened.
    pub kind: ChangeKind,
    /// The key, and for a put its new state.
    pub row: Row,
}

/// The kind of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// The key has got a value.
    Put,
    /// A write, or the end of a session, has deleted the key.
    Delete,
    /// The time to live of the key has ended.
    Expire,
    /// Only the time to live has changed. Only a full watch has this kind.
    Ttl,
}
