//! A transaction's conditions.

use trandb_common::predicate::{RangeTest, ValueTest};

use super::{Transaction, parse_key, parse_value, workspace::Condition};
use crate::{Error, InvalidKey, Key, KeyRange, SessionId, Value, ValueTooLarge};

/// # Conditions
///
/// A condition is tested at the commit, and **sees the earlier writes of this transaction**. Concurrent writes cause
/// no conflict while it holds, unless the commit has to read a written key to decide it. A bound after additions needs
/// no such read. If a condition does not hold, nothing is written, and the error
/// [is an unmet condition](Error::is_unmet_condition). [`Client::transaction`](crate::Client::transaction) returns
/// that error without a retry. It does retry if a read was stale as well, since the condition may derive from it.
///
/// ```no_run
/// # async fn transfer(client: trandb_client::Client) -> Result<(), trandb_client::Error> {
/// let tx = client.begin();
/// tx.require_at_least("account/ada", 20)?;
/// tx.add("account/ada", -20)?;
/// tx.add("account/bob", 20)?;
/// match tx.commit().await {
///     Ok(_) => println!("paid"),
///     Err(error) if error.is_unmet_condition() => println!("not enough"),
///     Err(error) => return Err(error),
/// }
/// # Ok(())
/// # }
/// ```
impl Transaction {
    /// Commits only if `key` has a value.
    pub fn require_exists(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<(), Error> {
        self.add_condition(Condition::Key(parse_key(key)?, ValueTest::Exists(true)))
    }

    /// Commits only if `key` has no value.
    pub fn require_absent(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<(), Error> {
        self.add_condition(Condition::Key(parse_key(key)?, ValueTest::Exists(false)))
    }

    /// Commits only if `key` has exactly this value.
    pub fn require_equals(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        value: impl TryInto<Value, Error: Into<ValueTooLarge>>,
    ) -> Result<(), Error> {
        let test = ValueTest::Equals(parse_value(value)?);
        self.add_condition(Condition::Key(parse_key(key)?, test))
    }

    /// Commits only if `key` has a decimal integer of at least `least`. A key without a value counts as 0.
    pub fn require_at_least(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        least: i64,
    ) -> Result<(), Error> {
        let test = ValueTest::Between(least, i64::MAX);
        self.add_condition(Condition::Key(parse_key(key)?, test))
    }

    /// Commits only if `key` has a decimal integer of at most `most`. A key without a value counts as 0.
    pub fn require_at_most(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        most: i64,
    ) -> Result<(), Error> {
        let test = ValueTest::Between(i64::MIN, most);
        self.add_condition(Condition::Key(parse_key(key)?, test))
    }

    /// Commits only if `range` has no key.
    pub fn require_empty(&self, range: KeyRange) -> Result<(), Error> {
        self.add_condition(Condition::Range(range, RangeTest::Version(None)))
    }

    /// Commits only if `range` has at most `most` keys. The transaction's earlier writes count.
    pub fn require_count_at_most(&self, range: KeyRange, most: u64) -> Result<(), Error> {
        self.add_condition(Condition::Range(range, RangeTest::CountAtMost(most)))
    }

    /// Commits only while `session` is alive. Any client may require a session. The error has the
    /// [reason](Error::reason) `session_ended`, unless another check fails as well.
    pub fn require_session(&self, session: SessionId) -> Result<(), Error> {
        self.add_condition(Condition::session_alive(session))
    }

    pub(super) fn add_condition(&self, condition: Condition) -> Result<(), Error> {
        self.state()?.workspace.require(condition);
        Ok(())
    }
}
