//! A transaction's updates, expiries, sessions and locks.

use std::time::Duration;

use super::{Transaction, parse_key, parse_value, steps::Step, workspace::Condition};
use crate::{
    Error, InvalidKey, Key, Leadership, Lock, Mutation, SessionId, Update, Value, ValueTooLarge,
    request::parse_ttl,
};

/// # Several writes to one key
///
/// Writes take effect in their order: a put of 5 and an addition of 2 leave 7. Updates of one kind need no read, and
/// neither do writes after a put or a delete. For any other sequence the commit reads the key, so it can conflict.
/// A write that does not apply fails the commit, also if a later write replaces it.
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
            Some(parse_ttl(time)?),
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

    /// Like [`put`](Self::put). The key [keeps its expiry](crate::Put::keep_ttl). The commit fails for a key of a
    /// session.
    pub fn put_keeping_ttl(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        value: impl TryInto<Value, Error: Into<ValueTooLarge>>,
    ) -> Result<(), Error> {
        self.buffer(Mutation::put_keeping_ttl(
            parse_key(key)?,
            parse_value(value)?,
            None,
        ))
    }

    /// Like [`put_in_session`](Self::put_in_session). The key also keeps an expiry of its own.
    pub fn put_in_session_keeping_ttl(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        value: impl TryInto<Value, Error: Into<ValueTooLarge>>,
        session: SessionId,
    ) -> Result<(), Error> {
        let put = Mutation::put_keeping_ttl(parse_key(key)?, parse_value(value)?, None);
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
            ttl: Some(parse_ttl(time)?),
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

    /// Commits only while `lock` is held. Otherwise the error [is an unmet condition](Error::is_unmet_condition).
    pub fn require(&self, lock: &Lock) -> Result<(), Error> {
        self.add_condition(Condition::Version(lock.key().clone(), Some(lock.version())))
    }

    /// Commits only while `leadership` lasts. Otherwise the error [is an unmet condition](Error::is_unmet_condition).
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

    pub(crate) fn buffer_under(
        &self,
        write: Mutation,
        session: Option<SessionId>,
    ) -> Result<(), Error> {
        self.state()?.workspace.writes.push(Step { write, session });
        Ok(())
    }
}
