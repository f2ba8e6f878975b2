//! A node of the store, with a time limit on each request.

use std::{sync::Arc, time::Duration};

use crate::{Check, Entry, Error, Store, Watch, Write};

/// A node through which a run sends requests.
#[derive(Clone)]
pub struct Node {
    pub(crate) name: String,
    /// The client. Its requests have no time limit, unless they pass [`limit`](Self::limit).
    pub(crate) store: Arc<dyn Store>,
    timeout: Duration,
}

impl Node {
    /// Creates a node. `name` appears in reports, and `timeout` limits each request.
    pub fn new(name: impl Into<String>, store: impl Store + 'static, timeout: Duration) -> Self {
        Self {
            name: name.into(),
            store: Arc::new(store),
            timeout,
        }
    }

    /// Whether the node supports [`Workload::Watch`](crate::Workload::Watch).
    pub fn can_watch(&self) -> bool {
        self.store.can_watch()
    }

    pub(crate) fn can_expire(&self) -> bool {
        self.store.can_expire()
    }

    pub(crate) fn can_add_once(&self) -> bool {
        self.store.can_add_once()
    }

    pub(crate) fn can_transact(&self) -> bool {
        self.store.can_transact()
    }

    /// Whether the node has snapshots, and the watches that continue from them.
    pub(crate) fn can_snapshot(&self) -> bool {
        self.store.can_snapshot() && self.can_watch()
    }

    /// Whether the node has sessions, and the transactions and watches that test them.
    pub(crate) fn can_open_sessions(&self) -> bool {
        self.store.can_open_sessions() && self.can_transact() && self.can_watch()
    }

    /// Returns the same node with a timeout of at most `limit`.
    pub(crate) fn within(&self, limit: Duration) -> Self {
        Self {
            timeout: self.timeout.min(limit),
            ..self.clone()
        }
    }

    /// Returns exactly one element for each key.
    pub(crate) async fn read(&self, keys: &[String]) -> Result<Vec<Option<Entry>>, Error> {
        let entries = self
            .limit(self.store.read(keys))
            .await
            .map_err(Error::of_read)?;
        if entries.len() != keys.len() {
            let (asked, returned) = (keys.len(), entries.len());
            return Err(Error::Failed(format!(
                "a read of {asked} keys returned {returned}"
            )));
        }
        Ok(entries)
    }

    pub(crate) async fn get(&self, key: String) -> Result<Option<Entry>, Error> {
        Ok(self.read(&[key]).await?.pop().flatten())
    }

    pub(crate) async fn commit(&self, checks: &[Check], writes: &[Write]) -> Result<(), Error> {
        self.limit(self.store.commit(checks, writes)).await
    }

    pub(crate) async fn add(&self, key: &str, amount: i64) -> Result<(), Error> {
        self.limit(self.store.add(key, amount)).await
    }

    pub(crate) async fn list(&self, prefix: &str, limit: usize) -> Result<Vec<String>, Error> {
        self.limit(self.store.list(prefix, limit)).await
    }

    pub(crate) async fn count(&self, prefix: &str) -> Result<u64, Error> {
        self.limit(self.store.count(prefix)).await
    }

    pub(crate) async fn delete_prefix(&self, prefix: &str) -> Result<(), Error> {
        self.limit(self.store.delete_prefix(prefix)).await
    }

    pub(crate) async fn put_expiring(
        &self,
        check: Option<&Check>,
        key: &str,
        value: &str,
        ttl: Duration,
    ) -> Result<String, Error> {
        self.limit(self.store.put_expiring(check, key, value, ttl))
            .await
    }

    pub(crate) async fn add_once(&self, id: u64, key: &str, amount: i64) -> Result<i64, Error> {
        self.limit(self.store.add_once(id, key, amount)).await
    }

    pub(crate) async fn watch(&self, prefix: &str, after: Option<&str>) -> Result<Watch, Error> {
        self.limit(self.store.watch(prefix, after)).await
    }

    pub(crate) async fn limit<T>(
        &self,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let response = tokio::time::timeout(self.timeout, request).await;
        response.map_err(|_| Error::Unknown(format!("no response within {:?}", self.timeout)))?
    }
}
