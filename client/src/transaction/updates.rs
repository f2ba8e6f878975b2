//! A transaction's updates, expiries, sessions and locks.

use std::time::Duration;

use super::{Transaction, parse_key, parse_value};
use crate::{
    Error, InvalidKey, Key, Leadership, Lock, Mutation, SessionId, Ttl, Update, Value,
    ValueTooLarge,
};

/// A transaction sends one write per key. A put or a delete replaces an earlier write of its key, and additions
/// add up. Any other second write is an error.
impl Transaction {
    /// Like [`put`](Self::put). The key expires `time` after the commit, rounded up to whole seconds.
    pub fn put_with_ttl(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        value: impl TryInto<Value, Error: Into<ValueTooLarge>>,
        time: Duration,
    ) -> Result<(), Error> {
        self.buffer(Mutation::put(
            parse_key(key)?,
            parse_value(value)?,
            Some(Ttl::rounded_up(time)),
        ))
    }

    /// Like [`put`](Self::put). The end of `session` deletes the key, as with [`Put::session`](crate::Put::session).
    /// It implies [`require_session`](Self::require_session).
    pub fn put_in_session(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        value: impl TryInto<Value, Error: Into<ValueTooLarge>>,
        session: SessionId,
    ) -> Result<(), Error> {
        let put = Mutation::put(parse_key(key)?, parse_value(value)?, None);
        self.buffer_under(put, Some(session))
    }

    /// Lets `key` expire `time` after the commit. The commit fails with `key_not_found` if it has no value.
    pub fn set_ttl(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        time: Duration,
    ) -> Result<(), Error> {
        self.buffer(Mutation::SetTtl {
            key: parse_key(key)?,
            ttl: Some(Ttl::rounded_up(time)),
        })
    }

    /// Like [`set_ttl`](Self::set_ttl), but removes the expiry.
    pub fn persist(&self, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> Result<(), Error> {
        self.buffer(Mutation::SetTtl {
            key: parse_key(key)?,
            ttl: None,
        })
    }

    /// [Adds](crate::Client::add) at the commit. It reads nothing, so it causes no conflict.
    /// [`Committed::integer`](crate::Committed::integer) has the sum.
    pub fn add(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        amount: i64,
    ) -> Result<(), Error> {
        self.update(parse_key(key)?, Update::Add(amount))
    }

    /// [Appends](crate::Client::append) at the commit.
    pub fn append(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        suffix: impl TryInto<Value, Error: Into<ValueTooLarge>>,
    ) -> Result<(), Error> {
        self.update(parse_key(key)?, Update::Append(parse_value(suffix)?))
    }

    /// [Keeps the greater integer](crate::Client::set_if_greater) at the commit.
    pub fn set_if_greater(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        least: i64,
    ) -> Result<(), Error> {
        self.update(parse_key(key)?, Update::Max(least))
    }

    /// Commits only while `lock` is held. Otherwise the error [is a conflict](Error::is_conflict).
    pub fn require(&self, lock: &Lock) -> Result<(), Error> {
        let mut state = self.state()?;
        state.requires_lock = true;
        state
            .reads
            .insert(lock.key.clone(), Some(lock.entry.clone()));
        Ok(())
    }

    /// Commits only while `leadership` lasts. Otherwise the error [is a conflict](Error::is_conflict).
    pub fn require_leadership(&self, leadership: &Leadership) -> Result<(), Error> {
        self.require(&leadership.lock)
    }

    fn update(&self, key: Key, update: Update) -> Result<(), Error> {
        self.buffer(Mutation::Update {
            key,
            update,
            ttl: None,
        })
    }

    pub(super) fn buffer(&self, write: Mutation) -> Result<(), Error> {
        self.buffer_under(write, None)
    }

    fn buffer_under(&self, mut write: Mutation, session: Option<SessionId>) -> Result<(), Error> {
        let mut state = self.state()?;
        if state.is_deleted(write.key()) {
            match &write {
                Mutation::Put { .. } | Mutation::PutExpiring { .. } => {}
                Mutation::Delete { key } => {
                    state.writes.remove(key);
                    return Ok(());
                }
                Mutation::Update { .. } | Mutation::SetTtl { .. } => {
                    let what =
                        "the transaction deletes the range of this key: only a put can follow";
                    return Err(Error::configuration(what, None));
                }
            }
        }
        match (state.writes.get(write.key()), &mut write) {
            (
                Some(Mutation::Update {
                    update: Update::Add(earlier),
                    ..
                }),
                Mutation::Update {
                    update: Update::Add(amount),
                    ..
                },
            ) => {
                let sum = amount.checked_add(*earlier);
                *amount = sum.ok_or_else(|| {
                    Error::configuration("the additions to this key exceed 64 bits", None)
                })?;
            }
            (Some(_), Mutation::Update { .. } | Mutation::SetTtl { .. }) => {
                return Err(Error::configuration(
                    "the transaction writes this key already: combine both writes into one",
                    None,
                ));
            }
            _ => {}
        }
        match session {
            Some(session) => state.sessions.insert(write.key().clone(), session),
            None => state.sessions.remove(write.key()),
        };
        state.writes.insert(write.key().clone(), write);
        Ok(())
    }
}
