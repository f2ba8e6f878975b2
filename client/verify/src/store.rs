//! The interface between the workloads and a system under test.

use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::BoxStream;

use crate::{Page, Results, Transaction, WorkloadKind};

/// Keys that the defaults of [`Store::count`] and [`Store::delete_prefix`] handle.
const PREFIX_KEYS_MAX: usize = 100;

/// A client of one node of a key-value store.
///
/// An implementation sends each write at most once, and never fails over: the run does that. It
/// needs no timeouts either, since the run drops a call that takes too long.
#[async_trait]
pub trait Store: Send + Sync {
    /// Returns the entries of `keys` at one moment, in the order of the keys.
    async fn read(&self, keys: &[String]) -> Result<Vec<Option<Entry>>, Error>;

    /// Applies all `writes` atomically, or returns [`Error::Conflict`] if a check fails.
    async fn commit(&self, checks: &[Check], writes: &[Write]) -> Result<(), Error>;

    /// Returns up to `limit` keys that start with `prefix`, in any order.
    async fn list(&self, prefix: &str, limit: usize) -> Result<Vec<String>, Error>;

    /// Adds to the decimal integer under `key`, which counts as 0 without a value. The default is
    /// one attempt of compare-and-set.
    async fn add(&self, key: &str, amount: i64) -> Result<(), Error> {
        let key = key.to_owned();
        let entries = self.read(std::slice::from_ref(&key)).await;
        let entry = entries.map_err(Error::of_read)?.pop().flatten();
        let current = entry
            .as_ref()
            .map_or(Ok(0), |entry| entry.value.parse::<i64>());
        let current = current.map_err(|_| Error::Failed(format!("{key} is no integer")))?;
        let write = Write::put(key.clone(), current.saturating_add(amount));
        self.commit(&[Check::unchanged(key, entry)], &[write]).await
    }

    /// Counts the keys that start with `prefix`. A run counts fewer than 100. The default lists them.
    async fn count(&self, prefix: &str) -> Result<u64, Error> {
        Ok(self.list(prefix, PREFIX_KEYS_MAX).await?.len() as u64)
    }

    /// Deletes the keys that start with `prefix`. A run deletes fewer than 100. The default lists
    /// them, and deletes them in one commit.
    async fn delete_prefix(&self, prefix: &str) -> Result<(), Error> {
        let keys = self.list(prefix, PREFIX_KEYS_MAX).await;
        let mut keys = keys.map_err(Error::of_read)?;
        // A defective listing must not make the run delete other keys.
        keys.retain(|key| key.starts_with(prefix));
        if keys.is_empty() {
            return Ok(());
        }
        let deletes: Vec<_> = keys.into_iter().map(Write::delete).collect();
        self.commit(&[], &deletes).await
    }

    /// Whether [`put_expiring`](Self::put_expiring) is implemented.
    fn can_expire(&self) -> bool {
        false
    }

    /// Writes a key that expires after `ttl`, which is whole seconds. `check` concerns the same key.
    /// Returns the new version, as a read has it.
    async fn put_expiring(
        &self,
        _check: Option<&Check>,
        _key: &str,
        _value: &str,
        _ttl: Duration,
    ) -> Result<String, Error> {
        Err(Error::Refused("this system has no expiry".to_owned()))
    }

    /// Whether [`add_once`](Self::add_once) is implemented.
    fn can_add_once(&self) -> bool {
        false
    }

    /// Like [`add`](Self::add), but all calls with the same `id` add once together, at whatever
    /// nodes, for nine minutes. Returns the sum. An error concerns only its own call.
    async fn add_once(&self, _id: u64, _key: &str, _amount: i64) -> Result<i64, Error> {
        Err(Error::Refused("this system has no ids".to_owned()))
    }

    /// Whether [`watch`](Self::watch) is implemented.
    fn can_watch(&self) -> bool {
        false
    }

    /// Follows the keys that start with `prefix`, from now on or `after` a cursor of any node.
    /// Returns when the watch has begun. An expired cursor is [`Error::Refused`].
    async fn watch(&self, _prefix: &str, _after: Option<&str>) -> Result<Watch, Error> {
        Err(Error::Refused("this system has no watches".to_owned()))
    }

    /// Whether [`read_range`](Self::read_range) and [`transact`](Self::transact) are implemented.
    fn can_transact(&self) -> bool {
        false
    }

    /// Returns all keys that start with `prefix` at one moment. A run reads fewer than 100.
    async fn read_range(&self, _prefix: &str) -> Result<Page, Error> {
        Err(Error::Refused("this system has no ranges".to_owned()))
    }

    /// Commits a transaction. [`Error::Conflict`] means that a condition was false, and nothing
    /// else. For a transaction with an id an error concerns only its own call.
    async fn transact(&self, _transaction: &Transaction) -> Result<Results, Error> {
        Err(Error::Refused("this system has no conditions".to_owned()))
    }

    /// Whether the three methods for snapshots are implemented.
    fn can_snapshot(&self) -> bool {
        false
    }

    /// Opens a snapshot of the keys that start with `prefix`, for `ttl`.
    async fn open_snapshot(&self, _prefix: &str, _ttl: Duration) -> Result<Snapshot, Error> {
        Err(no_snapshots())
    }

    /// Returns up to `limit` keys of a snapshot of any node that follow the key `after`. `prefix` is
    /// that of the snapshot. Returns `None` if the store no longer has the snapshot.
    async fn read_snapshot(
        &self,
        _id: &str,
        _prefix: &str,
        _after: Option<&str>,
        _limit: usize,
    ) -> Result<Option<Page>, Error> {
        Err(no_snapshots())
    }

    /// Ends a snapshot.
    async fn close_snapshot(&self, _id: &str) -> Result<(), Error> {
        Err(no_snapshots())
    }

    /// Whether the four methods for sessions are implemented, and sessions in
    /// [`transact`](Self::transact).
    fn can_open_sessions(&self) -> bool {
        false
    }

    /// Opens a session that ends `ttl` after its last renewal. Returns an id that all nodes take.
    async fn open_session(&self, _ttl: Duration) -> Result<String, Error> {
        Err(no_sessions())
    }

    /// Renews a session. Returns [`Error::Conflict`] if it has ended.
    async fn renew_session(&self, _id: &str) -> Result<(), Error> {
        Err(no_sessions())
    }

    /// Ends a session, also one that has ended before. Returns when its keys are deleted.
    async fn close_session(&self, _id: &str) -> Result<(), Error> {
        Err(no_sessions())
    }

    /// Puts a key under a session, and returns the fencing token. Returns [`Error::Conflict`] if the
    /// key has a value or the session has ended.
    async fn acquire(&self, _session: &str, _key: &str, _value: &str) -> Result<u128, Error> {
        Err(no_sessions())
    }

    /// Asks the running store whether its version lacks the operations of a workload. The run asks
    /// before its load, and only about workloads whose methods are implemented. The requests may
    /// touch keys that start with `prefix`.
    async fn is_too_old_for(&self, _kind: WorkloadKind, _prefix: &str) -> Result<bool, Error> {
        Ok(false)
    }
}

fn no_snapshots() -> Error {
    Error::Refused("this system has no snapshots".to_owned())
}

fn no_sessions() -> Error {
    Error::Refused("this system has no sessions".to_owned())
}

/// A snapshot that was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Snapshot {
    /// An id that all nodes take.
    pub id: String,
    /// The cursor from which a [watch](Store::watch) delivers the changes after the snapshot.
    pub cursor: String,
}

impl Snapshot {
    /// Creates the description.
    pub fn new(id: String, cursor: String) -> Self {
        Self { id, cursor }
    }
}

/// A value and its version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The value. The workloads write short ASCII texts.
    pub value: String,
    /// The store's token for a [`Check`]. The value itself will do, since no value is written twice.
    pub version: String,
}

/// A condition of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// The key.
    pub key: String,
    /// The version that the key must have; `None` if it must have no value.
    pub version: Option<String>,
}

impl Check {
    /// Creates the check that `key` is still as it was read.
    pub(crate) fn unchanged(key: String, read: Option<Entry>) -> Self {
        let version = read.map(|entry| entry.version);
        Self { key, version }
    }
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The key.
    pub key: String,
    /// The new value; `None` deletes the key.
    pub value: Option<String>,
}

impl Write {
    pub(crate) fn put(key: String, value: impl std::fmt::Display) -> Self {
        let value = Some(value.to_string());
        Self { key, value }
    }

    pub(crate) fn delete(key: String) -> Self {
        Self { key, value: None }
    }
}

/// A watch that has begun.
pub struct Watch {
    /// The position before the first event.
    pub cursor: String,
    /// The events. After an error or their end the run resumes at another node.
    pub events: BoxStream<'static, Result<WatchEvent, Error>>,
}

/// The changes of one commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchEvent {
    /// The changes below the watched prefix.
    pub changes: Vec<Write>,
    /// The position after this event.
    pub cursor: String,
}

/// The failure of a request. In doubt it is [`Unknown`](Self::Unknown): any other variant for a
/// write that has happened causes a false alarm.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A check failed. Nothing was written.
    #[error("a check failed")]
    Conflict,
    /// The request did not happen and never will. A later one may succeed.
    #[error("{0}")]
    Failed(String),
    /// The request did not happen, and would be refused again.
    #[error("{0}")]
    Refused(String),
    /// The write may have happened, or may still happen.
    #[error("{0}")]
    Unknown(String),
}

impl Error {
    /// Converts the error of a read, which cannot have changed anything.
    pub(crate) fn of_read(self) -> Self {
        match self {
            Self::Unknown(message) => Self::Failed(message),
            certain => certain,
        }
    }
}
