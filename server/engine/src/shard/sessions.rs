//! A shard's part of [sessions](crate::commands::session): the steps of its own ones, and the keys that join and leave any.
//!
//! A transaction that requires a session holds a shared lock on the session's key until it is decided. Nobody learns of
//! the session's end while such a lock exists. So no transaction commits under a session that was seen to have ended.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Unbounded},
};

use trandb_common::{
    Key, SessionId,
    predicate::{Predicates, ValueTest},
};

use super::Shard;
use crate::{
    AttemptId, Check, Extension, Limit, ListQuery, ListedEntry, LogTime, Mutation, MutationError,
    Refusal, Renewals, Reply, SessionCommand, SessionQuery, SessionReply, SessionState,
    SessionStep, TransactionOps, store::entry::Entry,
};

/// The most keys of a session in a command that is not [accounted](crate::Command::Accounted). Replicas of earlier
/// releases have this limit, and must decide alike.
const LEGACY_SESSION_KEYS_MAX: usize = 1024;

/// A long key counts as one more item of a renewal page for each multiple of this size, in bytes.
const RENEWAL_KEY_BYTES: usize = 128;

impl Shard {
    /// The number of sessions whose deadline this shard keeps.
    pub fn session_count(&self) -> usize {
        self.sessions.all().len()
    }

    pub(super) fn session_step(
        &mut self,
        SessionCommand { session, step, .. }: SessionCommand,
    ) -> Reply {
        let renewed = self.steady_time().after(session.ttl().into());
        // The record of the `Open`, which keeps a late copy from reviving the session (I5).
        let opening = AttemptId(session.into());
        match step {
            SessionStep::Open(_) | SessionStep::OpenLocal(_)
                if self.attempts.is_finalized(opening) => {}
            SessionStep::Open(expires) | SessionStep::OpenLocal(expires)
                if self.clock > expires =>
            {
                return Reply::Refused(Refusal::Expired { clock: self.clock });
            }
            SessionStep::Open(_) | SessionStep::OpenLocal(_) if self.attempts.is_full() => {
                return Reply::Refused(Refusal::Overloaded);
            }
            SessionStep::Open(expires) | SessionStep::OpenLocal(expires) => {
                self.attempts.insert_finalized(opening, expires);
                self.sessions.set(session, renewed);
                self.sessions
                    .set_local(session, matches!(step, SessionStep::OpenLocal(_)));
            }
            SessionStep::Renew if self.is_alive(session) => self.sessions.set(session, renewed),
            SessionStep::Close if self.is_alive(session) => self.sessions.set(session, LogTime(0)),
            SessionStep::Remove if !self.is_alive(session) => self.sessions.remove(session),
            SessionStep::Renew | SessionStep::Close | SessionStep::Expire | SessionStep::Remove => {
            }
        }
        match self.holder_of_ended(session) {
            Some(holder) => Reply::Locked(holder),
            None if self.is_alive(session) => Reply::Session(SessionState::Alive),
            None => Reply::Session(SessionState::Ended),
        }
    }

    pub(super) fn is_alive(&self, session: SessionId) -> bool {
        let deadline = self.sessions.all().get(&session);
        deadline.is_some_and(|deadline| *deadline > self.steady_time())
    }

    /// If `session` has ended, returns an undecided attempt that found it alive earlier.
    fn holder_of_ended(&self, session: SessionId) -> Option<AttemptId> {
        let holder = self.locks.key_holder(&session.key());
        holder.filter(|_| !self.is_alive(session))
    }

    /// The attempt for which the conditions on sessions have to wait.
    pub(super) fn session_blocker(&self, predicates: &Predicates) -> Option<AttemptId> {
        predicates.conditions.iter().find_map(|one| match one.test {
            ValueTest::SessionAlive(session) => self.holder_of_ended(session),
            _ => None,
        })
    }

    /// Returns a function that tells, for each key of a transaction in turn, whether its session has room for it.
    pub(super) fn room_in_sessions(
        &self,
        predicates: &Predicates,
        part: &TransactionOps,
    ) -> impl FnMut(&Key, SessionId) -> bool {
        let keys_max = match self.outcomes.room {
            Some(_) => Limit::SessionKeys.get(),
            None => LEGACY_SESSION_KEYS_MAX,
        };
        let mut added = BTreeMap::<SessionId, usize>::new();
        let mut leaving = None;
        move |key, session| {
            if self.session_of_key(key) == Some(session) {
                return true;
            }
            let added = added.entry(session).or_default();
            *added += 1;
            let excess = (self.members.count(session) + *added).saturating_sub(keys_max);
            excess == 0 || {
                Limit::SessionKeys.note_reached();
                let leaving =
                    leaving.get_or_insert_with(|| self.count_leaving_keys(predicates, part));
                leaving.get(&session).is_some_and(|count| excess <= *count)
            }
        }
    }

    /// Counts the keys that a transaction takes out of each session. They count only in an
    /// [accounted](crate::Command::Accounted) command, since older replicas must decide alike.
    fn count_leaving_keys(
        &self,
        predicates: &Predicates,
        part: &TransactionOps,
    ) -> BTreeMap<SessionId, usize> {
        let mut counts = BTreeMap::new();
        if self.outcomes.room.is_none() {
            return counts;
        }
        let joins: BTreeMap<_, _> = predicates.joins().collect();
        let replaces =
            |write: &&Mutation| write.sets_value() || matches!(write, Mutation::Delete { .. });
        let written = part
            .writes
            .iter()
            .filter(replaces)
            .filter_map(|write| self.entries.get(write.key()));
        let ranges = predicates.range_deletes.iter();
        let deleted =
            ranges.flat_map(|delete| self.entries_in(&delete.range).take(Limit::RangeKeys.get()));
        let members: BTreeMap<_, _> = written
            .chain(deleted)
            .filter_map(|entry| {
                self.members
                    .session_of(entry.counter)
                    .map(|session| (entry.to_key(), session))
            })
            .collect();
        for (key, session) in members {
            if joins.get(&key) != Some(&session) {
                *counts.entry(session).or_default() += 1;
            }
        }
        counts
    }

    pub(super) fn session_of_key(&self, key: &Key) -> Option<SessionId> {
        self.members.session_of(self.entries.get(key)?.counter)
    }

    /// Refuses a put that is to keep the expiry, but would take its key out of a session.
    ///
    /// The new value cannot inherit the session. A write under a session must check that it is alive: no key may join a
    /// session that has ended.
    pub(super) fn check_kept_sessions(
        &self,
        writes: &[Mutation],
        extension: Option<&Extension>,
    ) -> Result<(), Refusal> {
        let mut joining: Option<BTreeMap<_, _>> = None;
        let joins = || {
            extension
                .into_iter()
                .flat_map(|one| one.predicates.joins())
                .collect()
        };
        let leaving = writes.iter().position(|write| {
            write.keeps_ttl()
                && self.session_of_key(write.key()).is_some()
                && !joining.get_or_insert_with(joins).contains_key(write.key())
        });
        let error = MutationError::SessionRequired;
        leaving.map_or(Ok(()), |write| Err(Refusal::Inapplicable { write, error }))
    }

    /// Records that a transaction may add keys to local sessions. If it `has_other_shards`, those sessions stop being
    /// local.
    pub(super) fn use_local_sessions(&mut self, predicates: &Predicates, has_other_shards: bool) {
        for condition in &predicates.conditions {
            if let ValueTest::SessionAlive(session) = condition.test
                && self.sessions.is_local(session)
            {
                self.sessions.set_local(session, !has_other_shards);
                if let Some(copy) = &mut self.copy {
                    copy.note_session(session);
                }
            }
        }
    }

    /// Makes members of those `writes` that are under a session. They take the counters from `first` on.
    pub(super) fn join_sessions(
        &mut self,
        predicates: &Predicates,
        writes: &[Mutation],
        first: u64,
    ) {
        let sessions: BTreeMap<_, _> = predicates.joins().collect();
        for (counter, write) in (first..)
            .zip(writes)
            .filter(|(_, write)| write.sets_value())
        {
            if let Some(session) = sessions.get(write.key()) {
                self.members.insert(counter, *session, write.key().clone());
            }
        }
    }

    /// Prepares a change of `key`, which will have the version `counter` or no value. A replaced value leaves its
    /// session.
    #[cold]
    pub(super) fn before_change_of_member(&mut self, key: &Key, counter: Option<u64>) {
        let Some(old) = self.entries.get(key) else {
            return;
        };
        let replaced = old.counter;
        if counter == Some(replaced) {
            return;
        }
        if let Some(session) = self.members.session_of(replaced) {
            let generations = self.entries.generations_mut();
            generations.record_session(key, replaced, session.ttl());
        }
        self.members.remove(replaced);
    }

    /// Limits the life of a session's key to the session's time to live, from the steady time `now` on. Backups and
    /// exports have no sessions, and a copy of such a key must not stay forever.
    pub(super) fn with_session_deadline<'a>(&self, entry: Entry<'a>, now: LogTime) -> Entry<'a> {
        entry.with_deadline(self.deadline_of_copy(entry.counter, entry.deadline, now))
    }

    /// Like [`with_session_deadline`](Self::with_session_deadline), for the value with the version `counter`.
    pub(super) fn deadline_of_copy(
        &self,
        counter: u64,
        deadline: Option<LogTime>,
        now: LogTime,
    ) -> Option<LogTime> {
        let session = self.members.session_of(counter);
        let of_session = session.map(|session| now.after(session.ttl().into()));
        now.earlier_deadline(deadline, of_session)
    }

    /// Returns the keys of the sessions whose turn has come, as [`SessionReply::Renewals`].
    fn renewals(&self, renewals: &Renewals) -> SessionReply {
        let now = self.to_steady_time(renewals.now);
        let (mut keys, mut visited) = (Vec::new(), 0);
        for session in self.members.sessions(renewals.after) {
            visited += 1;
            for (key, counter) in self
                .members
                .of(session)
                .filter(|_| renewals.is_due(session))
            {
                visited += 1 + key.as_bytes().len() / RENEWAL_KEY_BYTES;
                // The write that holds a lock may be committed already.
                let is_wanted = key.as_str().starts_with(&renewals.prefix)
                    && !self.has_moved(key)
                    && self.locks.exclusive_holder(key).is_none();
                let entry = self
                    .entries
                    .get(key)
                    .filter(|entry| is_wanted && entry.counter == counter);
                let deadline =
                    entry.and_then(|entry| self.with_session_deadline(entry, now).deadline);
                keys.extend(deadline.map(|deadline| (key.clone(), now.ms_until(deadline))));
            }
            if Limit::RenewalsPage.is_reached_by(visited) {
                return SessionReply::Renewals(keys, Some(session));
            }
        }
        SessionReply::Renewals(keys, None)
    }

    /// The number of a session's keys in this shard, and one of them.
    fn size_of_session(&self, session: SessionId) -> (u64, Option<Key>) {
        let keys = || {
            self.members
                .of(session)
                .map(|(key, _)| key)
                .filter(|key| !self.has_moved(key))
        };
        let count = if self.has_leftovers() {
            keys().count()
        } else {
            self.members.count(session)
        };
        (count as u64, keys().next().cloned())
    }

    /// Like [`list`](Self::list), with the times to live of copies.
    pub(super) fn list_copies(&self, listing: &ListQuery) -> Vec<ListedEntry> {
        let mut rows = self.list(listing);
        for row in &mut rows {
            let session = self.members.session_of(row.version.counter);
            row.ttl = row.ttl.into_iter().chain(session.map(SessionId::ttl)).min();
        }
        rows
    }

    pub(super) fn query_sessions(&self, query: &SessionQuery) -> SessionReply {
        SessionReply::Sessions(match query {
            SessionQuery::Due { now, limit } => self
                .sessions
                .due(self.to_steady_time(*now))
                .take(*limit)
                .collect(),
            SessionQuery::WithKeys { after, limit } => {
                self.members.sessions(*after).take(*limit).collect()
            }
            SessionQuery::Unknown(sessions) => {
                let sessions = sessions.iter().copied();
                sessions
                    .filter(|one| !self.sessions.all().contains_key(one))
                    .collect()
            }
            SessionQuery::IsLocal(session) => {
                return SessionReply::IsLocal(self.sessions.is_local(*session));
            }
            SessionQuery::List(listing) => return SessionReply::List(self.list_copies(listing)),
            SessionQuery::Renewals(renewals) => return self.renewals(renewals),
            SessionQuery::Deadlines { after, limit } => {
                let later = (after.map_or(Unbounded, Excluded), Unbounded);
                let sessions = self.sessions.all().range(later).take(*limit);
                let left =
                    sessions.map(|(id, deadline)| (*id, self.steady_time().ms_until(*deadline)));
                return SessionReply::Deadlines(left.collect());
            }
            SessionQuery::Sizes(sessions) => {
                let sizes = sessions
                    .iter()
                    .map(|session| self.size_of_session(*session));
                return SessionReply::Sizes(sizes.collect());
            }
            SessionQuery::Keys(session) => {
                let if_applied = |(key, counter): (&Key, u64)| {
                    let version = Some(self.version(counter));
                    (self.current_version(key) == version).then(|| Check {
                        key: key.clone(),
                        version,
                    })
                };
                let members = self
                    .members
                    .of(*session)
                    .filter(|(key, _)| !self.has_moved(key));
                let keys: Option<_> = members.map(if_applied).collect();
                return keys.map_or(SessionReply::Joining, SessionReply::Keys);
            }
        })
    }
}
