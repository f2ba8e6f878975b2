//! A transaction's conditions.

use trandb_common::{
    TransactionOps,
    predicate::{Predicates, RangeTest, ValueTest},
};

use super::{Transaction, parse_key, parse_value};
use crate::{CheckFailure, Error, InvalidKey, Key, KeyRange, SessionId, Value, ValueTooLarge};

/// A check that the server evaluates at the commit.
#[derive(Debug)]
pub(super) enum Condition {
    Key(Key, ValueTest),
    Range(KeyRange, RangeTest),
}

/// # Conditions
///
/// The server tests a condition at the commit, **before all writes of this transaction**. A condition reads nothing,
/// so concurrent writes cause no conflict while it holds. If it does not hold, nothing is written, and the error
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

    /// Commits only if `range` has at most `most` keys. To add a key within a limit of 3, require at most 2.
    pub fn require_count_at_most(&self, range: KeyRange, most: u64) -> Result<(), Error> {
        self.add_condition(Condition::Range(range, RangeTest::CountAtMost(most)))
    }

    /// Commits only while `session` is alive. Any client may require a session. The error has the
    /// [reason](Error::reason) `session_ended`, unless another check fails as well.
    pub fn require_session(&self, session: SessionId) -> Result<(), Error> {
        self.add_condition(Condition::Key(
            session.key(),
            ValueTest::SessionAlive(session),
        ))
    }

    fn add_condition(&self, condition: Condition) -> Result<(), Error> {
        self.state()?.conditions.push(condition);
        Ok(())
    }

    /// Returns whether a commit failed by its conditions alone. Its first `reads` checks are those of its reads.
    pub(super) async fn is_unmet_condition(
        &self,
        error: &Error,
        reads: usize,
        operations: &TransactionOps,
        predicates: &Predicates,
    ) -> bool {
        let is_condition = |failure: &CheckFailure| {
            failure.session.is_some() || index_of(failure).is_some_and(|index| index >= reads)
        };
        let failures = error.check_failures();
        if failures.is_empty() || !failures.iter().all(is_condition) {
            return false;
        }
        if reads == 0 {
            return true;
        }
        // The server may have stopped at the condition, so the reads need a check of their own.
        let keys = TransactionOps {
            checks: operations.checks.clone(),
            ..TransactionOps::default()
        };
        let mut pages = Predicates::default();
        pages.range_checks.clone_from(&predicates.range_checks);
        pages.range_checks.retain(|check| check.at < reads);
        self.client.read_at_one_moment(&keys, &pages).await.is_ok()
    }
}

/// The index of a failed check in the request.
fn index_of(failure: &CheckFailure) -> Option<usize> {
    let index = failure.at.as_ref()?.strip_prefix("checks[")?;
    index.strip_suffix(']')?.parse().ok()
}
