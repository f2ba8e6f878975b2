//! The locks of the enclosing `trandb lock` and `trandb elect`, which guard this command's writes.

use std::env;

use serde::{Deserialize, Serialize};
use trandb_client::{Client, Endpoint, Key, Version};

use crate::failure::{Exit, Failure};

/// The variable with the locks, as JSON.
pub(crate) const VARIABLE: &str = "_TRANDB_LOCKS";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct InheritedLock {
    pub(crate) key: Key,
    pub(crate) version: Version,
    pub(crate) endpoints: Vec<String>,
    /// The id of the lock's database, unless a proxy hides it.
    pub(crate) database: Option<String>,
}

/// Returns the locks, outermost first.
pub(crate) fn read() -> Result<Vec<InheritedLock>, Failure> {
    let text = env::var(VARIABLE).ok().filter(|text| !text.is_empty());
    serde_json::from_str(text.as_deref().unwrap_or("[]")).map_err(|error| {
        Failure::new(Exit::Refused, format!("{VARIABLE} is invalid: {error}"))
            .with_hint("only `trandb lock` sets it, and --unguarded ignores it")
    })
}

/// Guards the writes of a client of `endpoints`, if it addresses the database of a lock. The lock's own endpoints always
/// count, since a server that has lost its data has a new id.
pub(crate) fn guard(mut client: Client, endpoints: &[Endpoint]) -> Result<Client, Failure> {
    for lock in read()? {
        if endpoints
            .iter()
            .all(|it| lock.endpoints.contains(&it.to_string()))
        {
            client = client.guarded_by(lock.key, lock.version, None);
        } else if lock.database.is_some() {
            client = client.guarded_by(lock.key, lock.version, lock.database);
        }
    }
    Ok(client)
}
