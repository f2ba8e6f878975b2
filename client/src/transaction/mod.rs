//! Transactions: atomic reads and writes of several keys.
//!
//! Concurrency control is optimistic. While a transaction runs, nothing is locked and the server
//! does not know of it. The client remembers the version of each read and buffers the writes. One
//! request commits them, if everything that was read is unchanged.
//!
//! - [`Transaction`] is one attempt, from [`Client::begin`] to its commit.
//! - [`RunTransaction`] repeats attempts until one commits (`run`).
//! - `ranges` reads and deletes ranges, and `conditions` adds checks that need no read.
//! - `workspace` buffers the `steps`. `folding` turns them into one write for each key, which `submission` commits.
//! - `commit` sends the request and resolves its outcome if no response arrives.
//!
//! Dropping a transaction leaves nothing behind, except a warning if it had writes.

mod commit;
mod conditions;
mod folding;
mod ranges;
mod run;
mod steps;
mod subject;
mod submission;
mod updates;
mod workspace;

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, MutexGuard},
    thread,
};

use bytes::Bytes;

use self::workspace::Workspace;
pub use self::{commit::Committed, run::RunTransaction};
use crate::{
    Client, Error, InvalidKey, Key, Mutation, Value, ValueTooLarge,
    mutex::Mutex,
    request::{parse_key, parse_keys, parse_value},
};

/// One attempt of a transaction: its reads and buffered writes.
///
/// A clone is another handle of the same attempt. A read returns the transaction's own write, or
/// else its earlier read, or else the server's current value. Successive reads are only known to be
/// consistent once the commit succeeds; [`get_many`](Self::get_many) reads a consistent snapshot.
#[derive(Clone)]
pub struct Transaction {
    shared: Arc<Shared>,
    /// Whether this handle belongs to the function of [`Client::transaction`], which commits by itself.
    is_managed: bool,
}

/// What all handles of a transaction share.
struct Shared {
    client: Client,
    state: Mutex<State>,
    /// Whether the caller has to end the transaction. The client drops its own ones if their call is cancelled.
    is_manual: bool,
}

impl Drop for Shared {
    fn drop(&mut self) {
        if self.is_manual && !thread::panicking() && !self.state.lock().workspace.writes.is_empty()
        {
            self.client.warn_of_dropped_writes();
        }
    }
}

#[derive(Debug, Default)]
struct State {
    workspace: Workspace,
    /// Each read in flight has a clone.
    reading: Arc<()>,
    ended: bool,
}

impl Transaction {
    /// Begins a transaction that the client itself ends.
    pub(crate) fn internal(client: &Client) -> Self {
        Self::new(client, false)
    }

    fn new(client: &Client, is_manual: bool) -> Self {
        let shared = Shared {
            client: client.clone(),
            state: Mutex::default(),
            is_manual,
        };
        Self {
            shared: Arc::new(shared),
            is_managed: false,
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
        let _reading = self.begin_read()?;
        if !self.state()?.workspace.is_known(&key) {
            let entry = self.client().get(&key).await?;
            self.state()?.workspace.record_read(key.clone(), entry);
        }
        Ok(self.state()?.workspace.value(&key))
    }

    /// The same as [`get`](Self::get), under the name that all clients share.
    pub async fn get_value(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Option<Bytes>, Error> {
        self.get(key).await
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
        let keys = parse_keys(keys)?;
        let _reading = self.begin_read()?;
        let unknown: BTreeSet<_> = {
            let state = self.state()?;
            keys.iter()
                .filter(|key| !state.workspace.is_known(key))
                .cloned()
                .collect()
        };
        let entries = self.client().get_many(&unknown).await?;
        let mut state = self.state()?;
        for (key, entry) in unknown.into_iter().zip(entries) {
            state.workspace.record_read(key, entry);
        }
        let value = |key: &Key| state.workspace.value(key);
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
    /// [outcome](Error::outcome) is unknown. The commit is refused while a read of the transaction is in flight,
    /// and inside the function of [`Client::transaction`].
    pub async fn commit(self) -> Result<Committed, Error> {
        let state = self.state()?.end();
        if self.is_managed {
            let what = "nothing was written: `transaction` commits by itself, so remove the call of `commit`";
            return Err(Error::configuration(what, None));
        }
        if Arc::strong_count(&state.reading) > 1 {
            let what = "a read of the transaction has not ended, so nothing was written: await it";
            return Err(Error::configuration(what, None));
        }
        if !state.workspace.needs_commit() {
            return Ok(Committed::default());
        }
        // Boxed, so that the caller's future stays small.
        Box::pin(submission::submit(self.client(), state.workspace)).await
    }

    /// Ends the transaction without writing. Dropping all of its handles has the same effect, but warns of lost
    /// writes.
    pub fn rollback(self) {
        if let Ok(mut state) = self.state() {
            state.end();
        }
    }

    /// Returns a guard that makes the commit fail for as long as it lives.
    fn begin_read(&self) -> Result<Arc<()>, Error> {
        Ok(Arc::clone(&self.state()?.reading))
    }

    fn client(&self) -> &Client {
        &self.shared.client
    }

    fn has_other_handles(&self) -> bool {
        Arc::strong_count(&self.shared) > 1
    }

    fn state(&self) -> Result<MutexGuard<'_, State>, Error> {
        let state = self.shared.state.lock();
        if state.ended {
            let what = "the transaction has already ended";
            return Err(Error::configuration(what, None));
        }
        Ok(state)
    }
}

impl State {
    /// Ends the transaction, and returns its state.
    fn end(&mut self) -> Self {
        let state = std::mem::take(self);
        self.ended = true;
        state
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").finish_non_exhaustive()
    }
}
