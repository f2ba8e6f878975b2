//! The calls that a client can make.

use super::{Id, Key, Page, Range, Session, Snapshot, Token, Transaction, Version};

/// A call with its credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The call.
    pub call: Call,
    /// `None` at a server without tokens.
    pub token: Option<&'static Token>,
}

/// One request of the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// A read of the present, or from a snapshot.
    Read(Query, Option<Snapshot>),
    /// A read that accepts old values, from a replica of at most so many milliseconds.
    StaleRead(Query, Option<u64>),
    /// One write with at most one check, sent to the route of its key.
    Write(Transaction),
    /// `POST /transactions`.
    Commit(Transaction),
    /// Another transaction under the id of a committed one.
    ReuseId(Transaction),
    /// `DELETE /keys`.
    DeleteMany(Page),
    /// Asks for the outcome of a transaction.
    Status(Id),
    /// Aborts a transaction, unless it is committed.
    Abort(Id),
    /// Opens a snapshot of a prefix for some seconds.
    OpenSnapshot(String, u64),
    /// Lets a snapshot last some more seconds.
    RenewSnapshot(Snapshot, u64),
    /// Ends a snapshot.
    EndSnapshot(Snapshot),
    /// Opens a session for some seconds, maybe in the partition of a prefix.
    OpenSession(u64, Option<&'static str>),
    /// Begins the time to live of a session again.
    RenewSession(Session),
    /// Ends a session, and deletes its keys.
    CloseSession(Session),
    /// `GET /claims`.
    ListClaims,
    /// A fixed request that changes no key.
    Probe(&'static Probe),
}

impl Call {
    /// The transaction that the call tries to commit.
    pub fn transaction(&self) -> Option<&Transaction> {
        match self {
            Self::Write(transaction) | Self::Commit(transaction) => Some(transaction),
            _ => None,
        }
    }

    /// The id under which the call may be repeated.
    pub fn id(&self) -> Option<&Id> {
        self.transaction()?.id.as_ref()
    }

    /// The prefix and the seconds of the snapshot that a read opens if further pages follow. All pages of two keys ask
    /// for one.
    pub fn hold(&self) -> Option<(&str, u64)> {
        let Self::Read(
            Query::Page(page)
            | Query::List {
                page,
                consistent: None | Some(true),
                ..
            },
            None,
        ) = self
        else {
            return None;
        };
        (page.limit == Some(2)).then_some((&page.range.prefix, 3))
    }

    /// The keys that the call may change.
    pub fn written(&self) -> Vec<Range> {
        match self {
            Self::Write(transaction) | Self::Commit(transaction) => {
                transaction.writes.iter().map(super::Write::keys).collect()
            }
            Self::DeleteMany(page) => vec![page.range.clone()],
            _ => Vec::new(),
        }
    }
}

/// A read outside a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Query {
    /// `GET /keys/{key}`.
    Get(Key, Option<ReadCondition>),
    /// `HEAD /keys/{key}`.
    Head(Key, Option<ReadCondition>),
    /// `GET /values` of keys.
    Values(Vec<Key>),
    /// `GET /values` of a range.
    Page(Page),
    /// `GET /keys`.
    List {
        /// The keys.
        page: Page,
        /// The parameter `consistent`. Only `false` allows a result that is not of one moment.
        consistent: Option<bool>,
        /// Whether the keys of a session show its time to live.
        has_session_ttls: bool,
        /// The texts that end a folder.
        delimiters: &'static [&'static str],
    },
    /// `GET /count`.
    Count {
        /// The keys.
        range: Range,
        /// As in a listing.
        consistent: Option<bool>,
    },
    /// `DELETE /keys` with `dry_run`.
    DryRun(Range),
    /// `GET /backup`.
    Backup,
}

impl Query {
    /// The keys that the read may look at.
    pub fn keys(&self) -> Vec<Range> {
        match self {
            Self::Get(key, _) | Self::Head(key, _) => vec![Range::key(key)],
            Self::Values(keys) => keys.iter().map(|key| Range::key(key)).collect(),
            Self::Page(page) | Self::List { page, .. } => vec![page.covered(None)],
            Self::Count { range, .. } | Self::DryRun(range) => vec![range.clone()],
            Self::Backup => vec![Range::prefix(super::PREFIX)],
        }
    }
}

/// The conditional header of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadCondition {
    /// `If-Match`.
    Is(Version),
    /// `If-None-Match`.
    IsNot(Version),
}

/// A request of an operator, or a mistake of a client.
#[derive(Debug, PartialEq, Eq)]
pub struct Probe {
    /// The method and the target, with a space between them.
    pub line: &'static str,
    /// A header.
    pub header: Option<(&'static str, &'static str)>,
    /// A body of JSON, or the empty text.
    pub body: &'static str,
    /// The codes of the errors that it may get. Without any it must succeed.
    pub errors: &'static [&'static str],
    /// Whether it needs the right `admin`.
    pub is_for_admins: bool,
}

/// A watch that a client follows until the end of the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchRequest {
    /// A prefix, or one key.
    pub keys: Range,
    /// Where it begins.
    pub start: WatchStart,
    /// Whether it is a full watch.
    pub is_full: bool,
    /// `None` at a server without tokens.
    pub token: Option<&'static Token>,
}

/// The beginning of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchStart {
    /// With the next change.
    Now,
    /// With the present keys.
    Initial,
    /// With the first change after a snapshot.
    After(Snapshot),
}
