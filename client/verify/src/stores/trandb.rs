//! TranDB, through its Rust client.

use std::{fmt, time::Duration};

use async_trait::async_trait;
use futures_util::StreamExt as _;
use trandb_client::{
    Change, ChangeOp, Client, ClientBuilder, Key, Mutation, Outcome, Put, RetryPolicy,
    TransactionId, TransactionOps, Value, Version,
};

use super::{describe, text};
use crate::{Check, Entry, Error, Store, Watch, WatchEvent, Write};

/// One node of TranDB.
#[derive(Debug, Clone)]
pub struct Trandb(Client);

impl Trandb {
    /// Creates a client from a builder with one endpoint. It turns the builder's retries off.
    pub fn new(builder: ClientBuilder) -> Result<Self, trandb_client::Error> {
        builder.retries(RetryPolicy::none()).build().map(Self)
    }

    /// Writes one key by its own route, which does not share the code of transactions.
    async fn write_key(&self, check: Option<&Check>, write: &Write) -> Result<(), Error> {
        if let Some(value) = &write.value {
            self.put(check, &write.key, value)?.await?;
            return Ok(());
        }
        let delete = self.0.delete(write.key.as_str());
        match check.map(parse_version).transpose()?.flatten() {
            None => delete.await?,
            Some(version) => delete.if_version(version).await?,
        }
        Ok(())
    }

    fn put(&self, check: Option<&Check>, key: &str, value: &str) -> Result<Put, Error> {
        let put = self.0.put(key, value.to_owned());
        Ok(match check.map(parse_version).transpose()? {
            None => put,
            Some(None) => put.if_absent(),
            Some(Some(version)) => put.if_version(version),
        })
    }
}

#[async_trait]
impl Store for Trandb {
    async fn read(&self, keys: &[String]) -> Result<Vec<Option<Entry>>, Error> {
        let keys = keys
            .iter()
            .map(|key| parse_key(key))
            .collect::<Result<Vec<_>, _>>()?;
        let convert = |entry: trandb_client::Entry| Entry {
            value: text(&entry.value),
            version: entry.version.to_string(),
        };
        let entries = self.0.get_many(keys).await?;
        Ok(entries
            .into_iter()
            .map(|entry| entry.map(convert))
            .collect())
    }

    async fn commit(&self, checks: &[Check], writes: &[Write]) -> Result<(), Error> {
        match (checks, writes) {
            ([], [write]) => self.write_key(None, write).await,
            // The client has no delete on the condition that the key is absent.
            ([check], [write])
                if check.key == write.key && (check.version.is_some() || write.value.is_some()) =>
            {
                self.write_key(Some(check), write).await
            }
            _ => {
                let operations = TransactionOps {
                    checks: checks.iter().map(convert_check).collect::<Result<_, _>>()?,
                    reads: Vec::new(),
                    writes: writes.iter().map(convert_write).collect::<Result<_, _>>()?,
                };
                self.0.commit_ops(self.0.new_id(), &operations).await?;
                Ok(())
            }
        }
    }

    async fn list(&self, prefix: &str, limit: usize) -> Result<Vec<String>, Error> {
        let page = self.0.list(prefix).limit(limit).await?;
        Ok(page
            .keys
            .iter()
            .map(|listed| listed.key.as_str().to_owned())
            .collect())
    }

    async fn add(&self, key: &str, amount: i64) -> Result<(), Error> {
        self.0.add(key, amount).await?;
        Ok(())
    }

    async fn count(&self, prefix: &str) -> Result<u64, Error> {
        Ok(self.0.list(prefix).count().await?.count)
    }

    async fn delete_prefix(&self, prefix: &str) -> Result<(), Error> {
        self.0.list(prefix).delete_all().await?;
        Ok(())
    }

    fn can_expire(&self) -> bool {
        true
    }

    async fn put_expiring(
        &self,
        check: Option<&Check>,
        key: &str,
        value: &str,
        ttl: Duration,
    ) -> Result<String, Error> {
        Ok(self.put(check, key, value)?.ttl(ttl).await?.to_string())
    }

    fn can_add_once(&self) -> bool {
        true
    }

    async fn add_once(&self, id: u64, key: &str, amount: i64) -> Result<i64, Error> {
        let id = TransactionId(id.into());
        Ok(self.0.add(key, amount).idempotent_as(id).await?)
    }

    fn can_watch(&self) -> bool {
        true
    }

    async fn watch(&self, prefix: &str, after: Option<&str>) -> Result<Watch, Error> {
        let watch = self.0.watch(prefix);
        let stream = match after {
            Some(cursor) => watch.after(cursor).await?,
            None => watch.await?,
        };
        let cursor = stream.cursor().to_owned();
        let events = stream.map(|event| {
            let event = event?;
            let changes = event.changes.iter().map(convert_change).collect();
            Ok(WatchEvent {
                changes,
                cursor: event.cursor,
            })
        });
        Ok(Watch {
            cursor,
            events: events.boxed(),
        })
    }
}

impl From<trandb_client::Error> for Error {
    fn from(error: trandb_client::Error) -> Self {
        if error.outcome() == Outcome::Unknown {
            Self::Unknown(describe(&error))
        } else if error.is_conflict() {
            Self::Conflict
        } else if error.is_retryable() {
            Self::Failed(describe(&error))
        } else {
            Self::Refused(describe(&error))
        }
    }
}

fn convert_check(check: &Check) -> Result<trandb_client::Check, Error> {
    Ok(trandb_client::Check {
        key: parse_key(&check.key)?,
        version: parse_version(check)?,
    })
}

fn convert_write(write: &Write) -> Result<Mutation, Error> {
    let key = parse_key(&write.key)?;
    Ok(match write.value.clone() {
        Some(value) => Mutation::put(key, Value::try_from(value).map_err(refused)?, None),
        None => Mutation::Delete { key },
    })
}

fn convert_change(change: &Change) -> Write {
    let is_put = change.op == ChangeOp::Put;
    Write {
        key: change.key.as_str().to_owned(),
        value: is_put.then(|| text(&change.value().unwrap_or_default())),
    }
}

fn parse_key(key: &str) -> Result<Key, Error> {
    key.parse().map_err(refused)
}

fn parse_version(check: &Check) -> Result<Option<Version>, Error> {
    check
        .version
        .as_deref()
        .map(str::parse)
        .transpose()
        .map_err(refused)
}

fn refused(error: impl fmt::Display) -> Error {
    Error::Refused(error.to_string())
}
