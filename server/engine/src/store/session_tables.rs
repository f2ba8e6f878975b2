//! A shard's tables of sessions: the deadlines of its own sessions, and the sessions of its keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
};

use trandb_common::{Key, SessionId};

use crate::LogTime;

/// Memory of a session, in bytes: its share of two half-full map nodes.
pub(crate) const SESSION_BYTES: u64 = 128;

/// Memory of a key's membership beside the text of the key, in bytes. It covers the set of a session's only key.
const MEMBER_BYTES: u64 = 384;

/// The memory that `key` takes as a member of a session, in bytes.
pub(crate) fn member_bytes(key: &Key) -> u64 {
    MEMBER_BYTES + key.as_bytes().len() as u64
}

/// The sessions of a shard, with their deadlines in steady time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct SessionDeadlines {
    by_session: BTreeMap<SessionId, LogTime>,
    /// The [local](crate::SessionStep::OpenLocal) sessions, by their deadlines.
    local: BTreeSet<(LogTime, SessionId)>,
    /// All other sessions, by their deadlines.
    spread: BTreeSet<(LogTime, SessionId)>,
}

impl SessionDeadlines {
    /// All deadlines.
    pub(crate) fn all(&self) -> &BTreeMap<SessionId, LogTime> {
        &self.by_session
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.by_session.len() as u64 * SESSION_BYTES
    }

    /// Sets the deadline of a session. A new session is not local.
    pub(crate) fn set(&mut self, session: SessionId, deadline: LogTime) {
        self.insert(session, deadline, self.is_local(session));
    }

    /// Does nothing for an unknown session.
    pub(crate) fn set_local(&mut self, session: SessionId, is_local: bool) {
        if self.is_local(session) != is_local
            && let Some(&deadline) = self.by_session.get(&session)
        {
            self.insert(session, deadline, is_local);
        }
    }

    fn insert(&mut self, session: SessionId, deadline: LogTime, is_local: bool) {
        self.remove(session);
        self.by_session.insert(session, deadline);
        let index = if is_local {
            &mut self.local
        } else {
            &mut self.spread
        };
        index.insert((deadline, session));
    }

    pub(crate) fn remove(&mut self, session: SessionId) {
        if let Some(deadline) = self.by_session.remove(&session) {
            self.local.remove(&(deadline, session));
            self.spread.remove(&(deadline, session));
        }
    }

    pub(crate) fn is_local(&self, session: SessionId) -> bool {
        let deadline = self.by_session.get(&session);
        deadline.is_some_and(|deadline| self.local.contains(&(*deadline, session)))
    }

    pub(crate) fn local(&self) -> impl Iterator<Item = SessionId> {
        self.local.iter().map(|(_, session)| *session)
    }

    /// The sessions whose deadline is `now` or earlier, earliest first. The local ones precede all others, which stay due
    /// while any shard is down.
    pub(crate) fn due(&self, now: LogTime) -> impl Iterator<Item = SessionId> {
        let due = ..=(now, SessionId::from(u128::MAX));
        self.local
            .range(due)
            .chain(self.spread.range(due))
            .map(|(_, session)| *session)
    }
}

/// The values of a shard that were written under a session.
///
/// A member is a value, which its counter identifies (I10). Any later value of its key is thus outside the session. A
/// prepared write is a member from its vote on, beside the value that it may replace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct SessionMembers {
    by_counter: BTreeMap<u64, (SessionId, Key)>,
    by_session: BTreeMap<SessionId, BTreeSet<u64>>,
    bytes: u64,
}

impl SessionMembers {
    /// The complete state.
    pub(crate) fn all(&self) -> &BTreeMap<u64, (SessionId, Key)> {
        &self.by_counter
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_counter.is_empty()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The session of the value with the version `counter`.
    pub(crate) fn session_of(&self, counter: u64) -> Option<SessionId> {
        self.by_counter.get(&counter).map(|(session, _)| *session)
    }

    pub(crate) fn insert(&mut self, counter: u64, session: SessionId, key: Key) {
        self.remove(counter);
        self.bytes += member_bytes(&key);
        self.by_counter.insert(counter, (session, key));
        self.by_session.entry(session).or_default().insert(counter);
    }

    pub(crate) fn remove(&mut self, counter: u64) {
        let Some((session, key)) = self.by_counter.remove(&counter) else {
            return;
        };
        self.bytes -= member_bytes(&key);
        if let Some(counters) = self.by_session.get_mut(&session) {
            counters.remove(&counter);
            if counters.is_empty() {
                self.by_session.remove(&session);
            }
        }
    }

    pub(crate) fn count(&self, session: SessionId) -> usize {
        self.by_session.get(&session).map_or(0, BTreeSet::len)
    }

    /// The keys of `session` with their counters.
    pub(crate) fn of(&self, session: SessionId) -> impl Iterator<Item = (&Key, u64)> {
        let counters = self.by_session.get(&session).into_iter().flatten();
        counters.map(|counter| (&self.by_counter[counter].1, *counter))
    }

    /// The sessions that have members, ascending.
    pub(crate) fn sessions(&self, after: Option<SessionId>) -> impl Iterator<Item = SessionId> {
        let later = self
            .by_session
            .range((after.map_or(Unbounded, Excluded), Unbounded));
        later.map(|(session, _)| *session)
    }
}
