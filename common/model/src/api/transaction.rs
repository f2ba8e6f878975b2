//! Transactions and their operations.

use bytes::Bytes;

use super::{Claim, Id, Key, Session, Version};

/// The keys with a prefix that lie within all bounds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Range {
    /// The beginning of each key.
    pub prefix: String,
    /// The least key.
    pub start: Option<Key>,
    /// The exclusive lower bound.
    pub after: Option<Key>,
    /// The exclusive upper bound.
    pub end: Option<Key>,
    /// The greatest key.
    pub last: Option<Key>,
}

impl Range {
    /// All keys with a prefix.
    pub fn prefix(prefix: &str) -> Self {
        Self {
            prefix: prefix.to_owned(),
            ..Self::default()
        }
    }

    /// Exactly one key.
    pub fn key(key: &str) -> Self {
        Self {
            last: Some(key.to_owned()),
            ..Self::prefix(key)
        }
    }

    /// Whether the key lies in the range.
    pub fn includes(&self, key: &str) -> bool {
        key.starts_with(&self.prefix)
            && self.start.as_deref().is_none_or(|start| start <= key)
            && self.after.as_deref().is_none_or(|after| after < key)
            && self.end.as_deref().is_none_or(|end| key < end)
            && self.last.as_deref().is_none_or(|last| key <= last)
    }
}

/// The first keys of a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// The keys. In a reverse page, `after` is an upper bound.
    pub range: Range,
    /// The greatest number of keys. Each route has its own default.
    pub limit: Option<usize>,
    /// Whether the page begins with the greatest key.
    pub is_reverse: bool,
}

impl Page {
    /// The keys that the page covers, if its response has this `next`.
    pub fn covered(&self, next: Option<&Key>) -> Range {
        let mut range = self.range.clone();
        if self.is_reverse {
            range.end = range.end.into_iter().chain(range.after.take()).min();
            range.start = next.cloned().or(range.start);
        } else {
            range.last = next.cloned().or(range.last);
        }
        range
    }
}

/// A requirement of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Check {
    /// The key has this version, or no value.
    Version(Key, Option<Version>),
    /// The key has a value, or has none.
    Exists(Key, bool),
    /// The key has this value.
    Value(Key, Bytes),
    /// The key has an integer of at least the first bound, and at most the second.
    Bounds(Key, Option<i64>, Option<i64>),
    /// The range has the version of a page, which showed these keys and versions.
    Unchanged(Range, Option<Version>, Vec<(Key, Version)>),
    /// The range has at most this many keys.
    CountAtMost(Range, usize),
    /// The session has not ended.
    Alive(Session),
}

impl Check {
    /// The keys that the check looks at.
    pub fn keys(&self) -> Option<Range> {
        match self {
            Self::Version(key, _)
            | Self::Exists(key, _)
            | Self::Value(key, _)
            | Self::Bounds(key, ..) => Some(Range::key(key)),
            Self::Unchanged(range, ..) | Self::CountAtMost(range, _) => Some(range.clone()),
            Self::Alive(_) => None,
        }
    }
}

/// A read of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Read {
    /// One key.
    Key(Key),
    /// A page, or without a limit the whole range.
    Page(Page),
}

impl Read {
    /// The keys that the read may look at.
    pub fn keys(&self) -> Range {
        match self {
            Self::Key(key) => Range::key(key),
            Self::Page(page) => page.covered(None),
        }
    }
}

/// A time to live.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ttl {
    /// The time in seconds.
    pub seconds: u64,
    /// Whether the time stops at one second.
    pub is_held: bool,
}

/// A change of a value that depends on the value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Update {
    /// Adds to an integer.
    Add(i64),
    /// Raises an integer.
    Max(i64),
    /// Appends bytes.
    Append(Bytes),
}

/// A write of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Sets the value.
    Put(Key, Bytes, Option<Ttl>, Option<Session>),
    /// Sets the value. The time to live is for a key that has none.
    PutKeepingTtl(Key, Bytes, Option<Ttl>, Option<Session>),
    /// Changes the value. The time to live is for a key that has none.
    Update(Key, Update, Option<Ttl>, Option<Session>),
    /// Sets or removes the time to live.
    SetTtl(Key, Option<Ttl>),
    /// Deletes a key.
    Delete(Key),
    /// Deletes all keys of a range.
    DeleteRange(Range),
}

impl Write {
    /// The key, unless the write is of a range.
    pub fn key(&self) -> Option<&Key> {
        match self {
            Self::Put(key, ..)
            | Self::PutKeepingTtl(key, ..)
            | Self::Update(key, ..)
            | Self::SetTtl(key, _)
            | Self::Delete(key) => Some(key),
            Self::DeleteRange(_) => None,
        }
    }

    /// The keys that the write may change.
    pub fn keys(&self) -> Range {
        match self {
            Self::Put(key, ..)
            | Self::PutKeepingTtl(key, ..)
            | Self::Update(key, ..)
            | Self::SetTtl(key, _)
            | Self::Delete(key) => Range::key(key),
            Self::DeleteRange(range) => range.clone(),
        }
    }

    /// The time to live that the write names.
    pub fn ttl(&self) -> Option<Ttl> {
        match self {
            Self::Put(_, _, ttl, _)
            | Self::PutKeepingTtl(_, _, ttl, _)
            | Self::Update(_, _, ttl, _)
            | Self::SetTtl(_, ttl) => *ttl,
            Self::Delete(_) | Self::DeleteRange(_) => None,
        }
    }

    /// The session that the key joins.
    pub fn session(&self) -> Option<&Session> {
        match self {
            Self::Put(.., session)
            | Self::PutKeepingTtl(.., session)
            | Self::Update(.., session) => session.as_ref(),
            Self::SetTtl(..) | Self::Delete(_) | Self::DeleteRange(_) => None,
        }
    }
}

/// What a transaction does with its claim. After each action it may write the claim's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimAction {
    /// The claim must exist.
    Use,
    /// The claim exists afterwards.
    Take,
    /// The claim is gone afterwards.
    End,
}

/// Operations that happen at one moment, or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transaction {
    /// The id under which it takes effect once.
    pub id: Option<Id>,
    /// The requirements.
    pub checks: Vec<Check>,
    /// The reads, which see the state before the writes.
    pub reads: Vec<Read>,
    /// The writes.
    pub writes: Vec<Write>,
    /// The ids and first keys of transactions whose outcomes may be dropped.
    pub acknowledged: Vec<(Id, Key)>,
    /// The receipts of such transactions.
    pub receipts: Vec<String>,
    /// The claim that it uses, takes or ends.
    pub claim: Option<(Claim, ClaimAction)>,
}

impl Transaction {
    /// Whether it can change neither a key nor a claim.
    pub fn is_read_only(&self) -> bool {
        self.writes.is_empty() && matches!(self.claim, None | Some((_, ClaimAction::Use)))
    }

    /// The last check, if it is sent as a lock in the header `Trandb-Lock`. A third of the versions are.
    pub fn lock(&self) -> Option<(&Key, &Version)> {
        match self.checks.last()? {
            Check::Version(key, Some(version))
                if !self.writes.is_empty() && version.ends_with(['1', '4', '8', 'b', 'e']) =>
            {
                Some((key, version))
            }
            _ => None,
        }
    }

    /// The sessions that must be alive.
    pub fn sessions(&self) -> impl Iterator<Item = &Session> {
        let checked = self.checks.iter().filter_map(|check| match check {
            Check::Alive(session) => Some(session),
            _ => None,
        });
        checked.chain(self.writes.iter().filter_map(Write::session))
    }
}
