//! Transactions: atomic reads and writes of several keys.
//!
//! Concurrency control is optimistic. While a transaction runs, nothing is locked and the server
//! does not know of it. The client remembers the version of each read and buffers the writes. One
//! request commits them, if everything that was read is unchanged.
//!
//! - [`Transaction`] is one attempt, from [`Client::begin`] to its commit.
//! - [`RunTransaction`] repeats attempts until one commits (`run`).
//! - `ranges` reads and deletes ranges, and `conditions` adds checks that need no read.
//! - `commit` sends the request and resolves its outcome if no response arrives.
//!
//! Dropping a transaction leaves nothing behind.

mod commit;
mod conditions;
mod ranges;
mod run;
mod updates;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use trandb_common::{
    Mutation, TransactionOps,
    predicate::{KeyCondition, Predicates, RangeCheck, RangeDelete, RangeTest},
    transaction::Check,
};

pub use self::{commit::Committed, run::RunTransaction};
use self::{conditions::Condition, ranges::ReadPage};
use crate::{
    Client, Entry, Error, InvalidKey, Key, KeyRange, SessionId, Value, ValueTooLarge,
    request::{parse_key, parse_value},
};

/// One attempt of a transaction: its reads and buffered writes.
///
/// A clone is another handle of the same attempt. A read returns the transaction's own write, or
/// else its earlier read, or else the server's current value. Successive reads are only known to be
/// consistent once the commit succeeds; [`get_many`](Self::get_many) reads a consistent snapshot.
#[derive(Clone)]
pub struct Transaction {
    client: Client,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// Reads from the server.
    reads: BTreeMap<Key, Option<Entry>>,
    /// Buffered writes.
    writes: BTreeMap<Key, Mutation>,
    /// The sessions of the buffered writes that have one.
    sessions: BTreeMap<Key, SessionId>,
    /// Pages of ranges from the server, the earliest first.
    pages: Vec<ReadPage>,
    /// Buffered deletions of ranges. They precede all of `writes`.
    deleted: Vec<KeyRange>,
    conditions: Vec<Condition>,
    /// Whether a read comes from a lock instead of the server.
    requires_lock: bool,
    ended: bool,
}

impl Transaction {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client,
            state: Arc::default(),
        }
    }

    /// Returns the value of `key` as seen by this transaction, or `None` if it has no value.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`], and if the transaction has ended.
    pub async fn get(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Option<Bytes>, Error> {
        let key = parse_key(key)?;
        if let Some(known) = self.state()?.local_value(&key) {
            return Ok(known);
        }
        let entry = self.client.get(&key).await?;
        let mut state = self.state()?;
        state.record_read(key.clone(), entry);
        Ok(state.local_value(&key).flatten())
    }

    /// Returns the values of `keys` in their order. Keys not read before come from one snapshot.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get_many`], and if the transaction has ended.
    pub async fn get_many<K: TryInto<Key, Error: Into<InvalidKey>>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let keys = keys.into_iter().map(parse_key);
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        let unknown: Vec<_> = {
            let state = self.state()?;
            keys.iter()
                .filter(|key| state.local_value(key).is_none())
                .cloned()
                .collect()
        };
        let entries = self.client.get_many(&unknown).await?;
        let mut state = self.state()?;
        for (key, entry) in unknown.into_iter().zip(entries) {
            state.record_read(key, entry);
        }
        let value = |key: &Key| state.local_value(key).flatten();
        Ok(keys.iter().map(value).collect())
    }

    /// Sets the value of `key` when the transaction commits.
    ///
    /// # Errors
    ///
    /// Fails if the key or the value is invalid, or the transaction has ended.
    pub fn put(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        value: impl TryInto<Value, Error: Into<ValueTooLarge>>,
    ) -> Result<(), Error> {
        self.buffer(Mutation::put(parse_key(key)?, parse_value(value)?, None))
    }

    /// Deletes `key` when the transaction commits. It need not have a value.
    ///
    /// # Errors
    ///
    /// Fails if the key is invalid, or the transaction has ended.
    pub fn delete(&self, key: impl TryInto<Key, Error: Into<InvalidKey>>) -> Result<(), Error> {
        self.buffer(Mutation::Delete {
            key: parse_key(key)?,
        })
    }

    /// Commits the transaction: all of its writes happen atomically, if everything that it read is
    /// unchanged.
    ///
    /// A transaction without writes and conditions, and with at most one read, commits without a request.
    ///
    /// # Errors
    ///
    /// The error [is a conflict](Error::is_conflict) if a value that was read has changed, or a
    /// [condition is unmet](Error::is_unmet_condition). Nothing was written, unless the
    /// [outcome](Error::outcome) is unknown.
    pub async fn commit(self) -> Result<Committed, Error> {
        let state = self.state()?.end();
        let reads = state.reads.len() + state.pages.len();
        let only_reads =
            state.writes.is_empty() && state.deleted.is_empty() && state.conditions.is_empty();
        if only_reads && reads <= 1 && !state.requires_lock {
            return Ok(Committed::empty());
        }
        let (operations, predicates) = state.into_request();
        match self
            .client
            .commit_under_new_id(&operations, &predicates)
            .await
        {
            Err(error)
                if self
                    .is_unmet_condition(&error, reads, &operations, &predicates)
                    .await =>
            {
                Err(error.with_unmet_condition())
            }
            result => result,
        }
    }

    /// Ends the transaction without writing. Dropping all of its handles has the same effect.
    pub fn rollback(self) {
        if let Ok(mut state) = self.state() {
            state.end();
        }
    }

    fn state(&self) -> Result<MutexGuard<'_, State>, Error> {
        // Every change under the lock is atomic, so a poisoned state is still valid.
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.ended {
            let what = "the transaction has already ended";
            return Err(Error::configuration(what, None));
        }
        Ok(state)
    }
}

impl State {
    /// Returns what is known of the key without a request.
    #[expect(
        clippy::option_option,
        reason = "whether it is known, and whether there is a value"
    )]
    fn local_value(&self, key: &Key) -> Option<Option<Bytes>> {
        let read = || self.earlier_read(key);
        match self.writes.get(key) {
            None if self.is_deleted(key) => Some(None),
            None | Some(Mutation::SetTtl { .. }) => read(),
            Some(Mutation::Update { update, .. }) => {
                let old = read()?.and_then(|old| Value::try_from(old).ok());
                // An update that does not apply fails the commit.
                Some(
                    update
                        .apply(old.as_ref())
                        .ok()
                        .or(old)
                        .map(Value::into_bytes),
                )
            }
            Some(written) => Some(written.value().cloned().map(Value::into_bytes)),
        }
    }

    /// Returns the value that the server had when the key was first read, alone or in a range.
    #[expect(
        clippy::option_option,
        reason = "whether it was read, and whether there was a value"
    )]
    fn earlier_read(&self, key: &Key) -> Option<Option<Bytes>> {
        if let Some(entry) = self.reads.get(key) {
            return Some(entry.as_ref().map(|entry| entry.value.clone()));
        }
        let page = self.pages.iter().find(|page| page.range.contains(key))?;
        Some(page.values.get(key).cloned())
    }

    /// If two concurrent reads fetch the same key, the first to return wins.
    fn record_read(&mut self, key: Key, entry: Option<Entry>) {
        if self.earlier_read(&key).is_none() {
            self.reads.insert(key, entry);
        }
    }

    fn is_deleted(&self, key: &Key) -> bool {
        self.deleted.iter().any(|range| range.contains(key))
    }

    /// Ends the transaction, and returns its state.
    fn end(&mut self) -> Self {
        let state = std::mem::take(self);
        self.ended = true;
        state
    }

    /// The checks are the keys that were read, then the pages, then the conditions.
    fn into_request(self) -> (TransactionOps, Predicates) {
        let mut predicates = Predicates::default();
        let pages = self.pages.into_iter();
        let pages =
            pages.map(|page| Condition::Range(page.range, RangeTest::Version(page.version)));
        for (at, check) in (self.reads.len()..).zip(pages.chain(self.conditions)) {
            match check {
                Condition::Key(key, test) => {
                    predicates.conditions.push(KeyCondition::new(at, key, test));
                }
                Condition::Range(range, test) => predicates
                    .range_checks
                    .push(RangeCheck::new(at, range, test)),
            }
        }
        for (at, key) in (self.deleted.len()..).zip(self.writes.keys()) {
            if let Some(session) = self.sessions.get(key) {
                predicates.join_session(at, key.clone(), *session);
            }
        }
        let deleted = self.deleted.into_iter().enumerate();
        predicates.range_deletes = deleted
            .map(|(at, range)| RangeDelete::new(at, range))
            .collect();
        let checks = self.reads.into_iter().map(|(key, entry)| Check {
            key,
            version: entry.map(|entry| entry.version),
        });
        let operations = TransactionOps {
            checks: checks.collect(),
            reads: Vec::new(),
            writes: self.writes.into_values().collect(),
        };
        (operations, predicates)
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").finish_non_exhaustive()
    }
}
