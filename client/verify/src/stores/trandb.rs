//! TranDB, through its Rust client.

mod transactions;

use std::{fmt, time::Duration};

use async_trait::async_trait;
use futures_util::StreamExt as _;
use trandb_client::{
    Change, ChangeOp, Client, ClientBuilder, Key, KeyRange, Mutation, Outcome, Put, Reason,
    RetryPolicy, TransactionId, TransactionOps, Value, Version, predicate::Predicates,
};

use super::{describe, text};
use crate::{
    Check, Entry, Error, Page, Results, Snapshot, Store, Transaction, Watch, WatchEvent,
    WorkloadKind, Write,
};

/// The time to live of a snapshot or a session that only shows whether the server has them.
const PROBE_TTL: Duration = Duration::from_secs(1);

/// One node of TranDB.
#[derive(Debug, Clone)]
pub struct Trandb(Client);

impl Trandb {
    /// Creates a client from a builder with one endpoint. It turns the builder's retries off, and allows any database:
    /// a node that has lost its data must show as an anomaly.
    pub fn new(builder: ClientBuilder) -> Result<Self, trandb_client::Error> {
        let builder = builder.retries(RetryPolicy::none());
        builder.database("any").build().map(Self)
    }

    /// Writes one key by its own route, which does not share the code of transactions.
    async fn write_key(&self, check: Option<&Check>, write: &Write) -> Result<(), Error> {
        if let Some(value) = &write.value {
            self.put(check, &write.key, value)?.await?;
            return Ok(());
        }
        let delete = self.0.delete(write.key.as_str()).without_id();
        match check.map(parse_version).transpose()?.flatten() {
            None => delete.await?,
            Some(version) => delete.if_version(version).await?,
        }
        Ok(())
    }

    fn put(&self, check: Option<&Check>, key: &str, value: &str) -> Result<Put, Error> {
        let put = self.0.put(key, value.to_owned()).without_id();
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
                let predicates = Predicates::default();
                self.0.commit_under_new_id(&operations, &predicates).await?;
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
        self.0.list(prefix).without_id().delete_all().await?;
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

    fn can_transact(&self) -> bool {
        true
    }

    async fn read_range(&self, prefix: &str) -> Result<Page, Error> {
        let page = transactions::convert_page(&self.0.list(prefix).values().await?);
        if page.next.is_some() {
            return Err(Error::Failed(
                "a page has only a part of its range".to_owned(),
            ));
        }
        Ok(page)
    }

    async fn transact(&self, transaction: &Transaction) -> Result<Results, Error> {
        let (operations, predicates) = transactions::convert(transaction)?;
        let committed = match transaction.id.map(|id| TransactionId(id.into())) {
            Some(id) => self.0.commit_with(id, &operations, &predicates).await,
            None => self.0.commit_under_new_id(&operations, &predicates).await,
        };
        match committed {
            Ok(committed) => Ok(transactions::convert_results(&operations, &committed)),
            // An id that was aborted is a conflict too, but names no check.
            Err(error) if error.is_conflict() && error.check_failures().is_empty() => {
                Err(Error::Failed(describe(&error)))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn can_snapshot(&self) -> bool {
        true
    }

    async fn open_snapshot(&self, prefix: &str, ttl: Duration) -> Result<Snapshot, Error> {
        let snapshot = self.0.snapshot(prefix, ttl).await?;
        let cursor = snapshot.cursor().unwrap_or_default().to_owned();
        Ok(Snapshot::new(snapshot.id().to_string(), cursor))
    }

    async fn read_snapshot(
        &self,
        id: &str,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Option<Page>, Error> {
        let snapshot = self.0.snapshot_by_id(id.parse().map_err(refused)?);
        let mut list = snapshot.list(prefix).limit(limit);
        if let Some(after) = after {
            list = list.after(after);
        }
        match list.values().await {
            Ok(page) => Ok(Some(transactions::convert_page(&page))),
            Err(error) if error.code() == Some("cursor_expired") => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn close_snapshot(&self, id: &str) -> Result<(), Error> {
        let snapshot = self.0.snapshot_by_id(id.parse().map_err(refused)?);
        Ok(snapshot.close().await?)
    }

    fn can_open_sessions(&self) -> bool {
        true
    }

    async fn open_session(&self, ttl: Duration) -> Result<String, Error> {
        Ok(self.0.open_session(ttl).await?.detach().to_string())
    }

    async fn renew_session(&self, id: &str) -> Result<(), Error> {
        let session = self.0.session_by_id(id.parse().map_err(refused)?);
        session.renew().await?.then_some(()).ok_or(Error::Conflict)
    }

    async fn close_session(&self, id: &str) -> Result<(), Error> {
        let session = self.0.session_by_id(id.parse().map_err(refused)?);
        Ok(session.close().await?)
    }

    async fn acquire(&self, session: &str, key: &str, value: &str) -> Result<u128, Error> {
        let session = session.parse().map_err(refused)?;
        let put = self.0.put(key, value.to_owned()).without_id().if_absent();
        Ok(put.session(session).await?.fencing_token())
    }

    async fn is_too_old_for(&self, kind: WorkloadKind, prefix: &str) -> Result<bool, Error> {
        let probed = match kind {
            WorkloadKind::Ranges | WorkloadKind::Conditions | WorkloadKind::Repetitions => {
                let range = KeyRange::prefix(prefix);
                self.0.begin().get_range(range).await.map(drop)
            }
            WorkloadKind::Snapshots => self.0.snapshot(prefix, PROBE_TTL).await.map(drop),
            WorkloadKind::Sessions => self.0.open_session(PROBE_TTL).await.map(drop),
            _ => Ok(()),
        };
        match probed {
            Ok(()) => Ok(false),
            Err(error) if is_unknown_request(&error) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }
}

/// Whether an error comes from a server or a cluster protocol that predates the request.
fn is_unknown_request(error: &trandb_client::Error) -> bool {
    error.reason() == Some(Reason::ProtocolTooOld)
        || matches!(error.code(), Some("route_not_found" | "malformed_body"))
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
        value: is_put.then(|| text(&change.value().ok().flatten().unwrap_or_default())),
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
