//! The commands and queries of sessions.
//!
//! The shard of a [session's key](SessionId::key) has its deadline. Every shard knows which of its own keys belong
//! to the session. A session has *ended* once its deadline has passed, and nothing revives it. Its keys then go in
//! four steps, which any node may run and repeat (I19):
//!
//! 1. [`Expire`](SessionStep::Expire) or [`Close`](SessionStep::Close) waits until all transactions that have found
//!    the session alive are decided. No key joins it afterwards.
//! 2. [`Keys`](SessionQuery::Keys) collects its keys from all shards, or from its own if the session is
//!    [local](SessionStep::OpenLocal).
//! 3. [One transaction](crate::ValidTransaction::deleting) deletes those that are still in the session. A
//!    cluster repeats these two steps if the keys exceed the size of a transaction.
//! 4. [`Remove`](SessionStep::Remove) forgets the session.

use serde::{Deserialize, Serialize};
use trandb_common::{Key, SessionId};

use crate::{Check, ListQuery, ListedEntry, LogTime};

/// A step of a session. Each may be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SessionCommand {
    /// The session.
    pub session: SessionId,
    /// The step.
    pub step: SessionStep,
    /// The proposer's time.
    pub now: LogTime,
}

/// The steps of a session. The reply is [`Session`](crate::Reply::Session), or [`Locked`](crate::Reply::Locked) while
/// the session has ended and a transaction that has found it alive is undecided.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SessionStep {
    /// Starts the session. It is [`Refused`](crate::Reply::Refused) once the shard's log time is later than this.
    Open(LogTime),
    /// Begins the time to live again, unless the session has ended.
    Renew,
    /// Ends the session.
    Close,
    /// Only advances time, which may end the session.
    Expire,
    /// Forgets a session that has ended.
    Remove,
    /// Like [`Open`](Self::Open), for a *local* session: all its keys lie in its own shard. It stops being local when a
    /// transaction over several shards names it, or when a split parts it from a key.
    OpenLocal(LogTime),
}

/// The state of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SessionState {
    /// Keys may join it.
    Alive,
    /// No key will join it. The shard may not know it.
    Ended,
}

/// A query about sessions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionQuery {
    /// Finds the sessions whose deadline has passed, the local ones first. Reply: [`SessionReply::Sessions`].
    Due {
        /// The reader's time.
        now: LogTime,
        /// Maximum number of sessions.
        limit: usize,
    },
    /// Lists the sessions that have keys in this shard, ascending. Reply: [`SessionReply::Sessions`].
    WithKeys {
        /// The last session of the previous reply.
        after: Option<SessionId>,
        /// Maximum number of sessions.
        limit: usize,
    },
    /// Finds those of the sessions that this shard does not have. Reply: [`SessionReply::Sessions`].
    Unknown(Vec<SessionId>),
    /// Lists a session's keys in this shard. Replies: [`SessionReply::Keys`] or [`SessionReply::Joining`].
    Keys(SessionId),
    /// Lists the selected keys with the times to live of their copies. Reply: [`SessionReply::List`].
    List(Box<ListQuery>),
    /// Finds keys of sessions whose copies need more time. Reply: [`SessionReply::Renewals`].
    Renewals(Box<Renewals>),
    /// Lists the sessions whose deadline this shard keeps, ascending. Reply: [`SessionReply::Deadlines`].
    Deadlines {
        /// The last session of the previous reply.
        after: Option<SessionId>,
        /// Maximum number of sessions.
        limit: usize,
    },
    /// Counts the keys of each session in this shard. Reply: [`SessionReply::Sizes`].
    Sizes(Vec<SessionId>),
    /// Asks whether the shard has the session as a [local](SessionStep::OpenLocal) one. Reply: [`SessionReply::IsLocal`].
    IsLocal(SessionId),
}

/// Selects the keys of sessions whose copies need more time.
///
/// A copy of the database has no sessions, so a session's key has a time to live there. Each session is selected three
/// times within its time to live. These *turns* are spread evenly over time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewals {
    /// The prefix of the keys.
    pub prefix: String,
    /// The reader's time at its previous query.
    pub since: LogTime,
    /// The reader's time.
    pub now: LogTime,
    /// The last session of the previous reply.
    pub after: Option<SessionId>,
}

impl Renewals {
    /// Whether a turn of `session` lies between `since` and `now`.
    pub(crate) fn is_due(&self, session: SessionId) -> bool {
        let period_ms = u128::from(session.ttl().seconds()) * 1_000 / 3;
        let phase = (u128::from(session) >> 64) % period_ms;
        let turns = |time: LogTime| (u128::from(time.0) + phase) / period_ms;
        turns(self.since) < turns(self.now)
    }
}

impl SessionQuery {
    /// Whether a copy that is out of date may answer: a command or another query confirms the reply.
    pub fn is_hint(&self) -> bool {
        matches!(self, Self::Due { .. } | Self::WithKeys { .. })
    }
}

/// The reply to a [`SessionQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionReply {
    /// The sessions.
    Sessions(Vec<SessionId>),
    /// The keys with their versions.
    Keys(Vec<Check>),
    /// A write under the session is prepared. Ask again after its finalize.
    Joining,
    /// The listed keys.
    List(Vec<ListedEntry>),
    /// The keys with the milliseconds that their copies have left, and the `after` of the next page if there is one.
    Renewals(Vec<(Key, u64)>, Option<SessionId>),
    /// The sessions with the milliseconds that they have left.
    Deadlines(Vec<(SessionId, u64)>),
    /// For each session the number of its keys, and one of them.
    Sizes(Vec<(u64, Option<Key>)>),
    /// Whether no other shard has a key of the session.
    IsLocal(bool),
}
