//! Adds the checks of the caller's locks to a write, in the header `Trandb-Lock`.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use http::{HeaderName, Request};
use trandb_common::path;

use crate::{
    Client, Error, Key, Version,
    guards::{Guard, InheritedLock},
    keeper::Operation,
};

const HEADER: HeaderName = HeaderName::from_static("trandb-lock");

/// The locks of a write in flight. Their releases wait for the write.
#[derive(Default)]
pub(crate) struct GuardedWrite(Vec<(Arc<Guard>, Operation)>);

impl Client {
    /// Returns a clone without the [guard of locks](crate::Lock#the-guard). Its writes carry no lock's check, and its
    /// locks guard no write.
    #[must_use]
    pub fn unguarded(&self) -> Self {
        Self {
            is_guarded: false,
            ..self.clone()
        }
    }

    /// Guards all writes of this clone by a lock of another process, as under `trandb lock`. With a `database`, the lock
    /// guards only the writes to the database with that id.
    #[doc(hidden)]
    #[must_use]
    pub fn guarded_by(mut self, key: Key, version: Version, database: Option<String>) -> Self {
        Arc::make_mut(&mut self.inherited_locks).push(InheritedLock {
            key,
            version,
            database,
        });
        self
    }

    /// Prepares a write: refuses it in a transaction's function, and adds the checks of the caller's locks.
    pub(crate) async fn guard(&self, request: &mut Request<Bytes>) -> Result<GuardedWrite, Error> {
        self.refuse_in_function()?;
        if !self.is_guarded {
            return Ok(GuardedWrite::default());
        }
        // Of two locks on one key the older one counts, which is certainly lost.
        let (mut versions, mut write) = (BTreeMap::new(), GuardedWrite::default());
        for lock in self.inherited_locks.iter() {
            if lock.database.is_none() || lock.database == Box::pin(self.database_id()).await? {
                versions.entry(lock.key.clone()).or_insert(lock.version);
            }
        }
        for guard in self.sender.guards.of_caller() {
            versions.entry(guard.key.clone()).or_insert(guard.version);
            let operation = guard.writes.begin();
            write.0.push((guard, operation));
        }
        if !versions.is_empty() {
            let check =
                |(key, version): (Key, _)| format!("{}={version}", path::encode(key.as_str()));
            let checks: Vec<_> = versions.into_iter().map(check).collect();
            let checks = checks.join(", ").parse().expect("encoded keys are ASCII");
            request.headers_mut().insert(HEADER, checks);
        }
        Ok(write)
    }
}

impl GuardedWrite {
    /// Ends the write, and marks the locks that the server has found lost.
    pub(crate) fn finish<A>(self, result: Result<A, Error>) -> Result<A, Error> {
        for key in result
            .as_ref()
            .err()
            .into_iter()
            .flat_map(Error::lost_locks)
        {
            if let Some((guard, _)) = self.0.iter().find(|(guard, _)| guard.key == *key) {
                guard.is_lost.send_replace(true);
            }
        }
        result
    }
}
