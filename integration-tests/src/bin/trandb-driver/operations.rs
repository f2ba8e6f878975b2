//! The call of the client for each operation.

use std::time::Duration;

use serde_json::{Value as Json, json};
use trandb_client::{
    Change, ChangeOp, Check, Client, Entry, Error, Key, Mutation, Put, RangePage, SessionId,
    Snapshot, TransactionOps, Value, predicate::Predicates,
};
use trandb_common::{mutation::parse_integer, wire::transaction::TransactionRequest};

use crate::{
    handles::{Handles, Held},
    jobs,
    protocol::{Addition, Failure, Operation, Transaction, Write},
};

/// The `ok` or the `error` of a response.
type Response = Result<Json, Failure>;

pub(crate) struct Driver {
    client: Client,
    handles: Handles,
}

impl Driver {
    pub(crate) fn new(client: Client) -> Self {
        let handles = Handles::default();
        Self { client, handles }
    }

    pub(crate) async fn run(&self, operation: Operation) -> Response {
        use Operation as Op;

        let Self { client, handles } = self;
        match operation {
            Op::Read { keys } => self.read(keys).await,
            Op::Commit { checks, writes } => self.commit(checks, &writes).await.map(nothing),
            Op::List { prefix, limit } => {
                let keys = client.list(prefix).limit(limit).await?.keys.into_iter();
                Ok(json!({"keys": keys.map(|listed| listed.key).collect::<Vec<_>>()}))
            }
            Op::Add { key, amount, how } => self.add(&key, amount, how).await,
            Op::AddOnce {
                transaction,
                key,
                amount,
            } => Ok(json!({"sum": client.add(key, amount).idempotent_as(transaction).await?})),
            Op::Count { prefix } => Ok(json!({"count": client.list(prefix).count().await?.count})),
            Op::DeletePrefix { prefix } => Ok(nothing(client.list(prefix).delete_all().await?)),
            Op::PutExpiring {
                check,
                key,
                value,
                ttl,
            } => {
                let put = self.put(check.as_ref(), &key, &value).ttl(ttl.0);
                Ok(json!({"version": put.await?}))
            }
            Op::Watch { prefix, after } => self.watch(prefix, after).await,
            Op::Next { watch } => {
                let event = handles.next_event(watch).await?;
                let changes: Vec<_> = event.changes.iter().map(encode_change).collect();
                Ok(json!({"changes": changes, "cursor": event.cursor}))
            }
            Op::Unwatch { watch } => {
                handles.unwatch(watch);
                Ok(json!({}))
            }
            Op::ReadRange { prefix } => Ok(encode_page(&client.list(prefix).values().await?)),
            Op::Transact(transaction) => self.transact(transaction).await,
            Op::OpenSnapshot { prefix, ttl } => {
                let snapshot = client.snapshot(prefix, ttl.0).await?;
                Ok(json!({"snapshot": snapshot.id(), "cursor": snapshot.cursor()}))
            }
            Op::ReadSnapshot {
                snapshot,
                prefix,
                after,
                limit,
            } => read_snapshot(&client.snapshot_by_id(snapshot), prefix, after, limit).await,
            Op::CloseSnapshot { snapshot } => {
                Ok(client.snapshot_by_id(snapshot).close().await.map(nothing)?)
            }
            Op::OpenSession { ttl } => {
                Ok(json!({"session": client.open_session(ttl.0).await?.detach()}))
            }
            Op::RenewSession { session } => self.renew_session(session).await,
            Op::CloseSession { session } => {
                Ok(client.session_by_id(session).close().await.map(nothing)?)
            }
            Op::Acquire {
                session,
                key,
                value,
            } => {
                let put = self.put(None, &key, &value).if_absent().session(session);
                Ok(json!({"token": put.await?.fencing_token().to_string()}))
            }
            Op::Lock { key, ttl, wait } => {
                let held = handles.lock(client, key, ttl.0, wait.0);
                Ok(encode_held(&held.await?))
            }
            Op::Campaign {
                key,
                value,
                ttl,
                wait,
            } => {
                let held = handles.campaign(client, (key, value), ttl.0, wait.0);
                Ok(encode_held(&held.await?))
            }
            Op::Overwrite {
                key,
                ttl,
                guard,
                target,
            } => Box::pin(self.overwrite((key, ttl.0), guard, target)).await,
            Op::Release { handle } => handles.release(handle).await.map(nothing),
            Op::Leader { key } => {
                let leader = client.election(key).leader().await?;
                Ok(json!({"value": leader.map(|leader| text(&leader.value))}))
            }
            Op::Push { queue, job } => Ok(jobs::push(client, &queue, &job).await.map(nothing)?),
            Op::Work(work) => Ok(nothing(tokio::spawn(jobs::work(client.clone(), work)))),
        }
    }

    async fn overwrite(
        &self,
        (key, ttl): (Key, Duration),
        has_guard: bool,
        target: Key,
    ) -> Response {
        let client = if has_guard {
            self.client.clone()
        } else {
            self.client.unguarded()
        };
        let _lock = client.lock(key, ttl).await?;
        client.put(&target, "first").await?;
        while client
            .get(&target)
            .await?
            .is_some_and(|found| text(&found.value) == "first")
        {}
        Ok(client.put(&target, "former").await.map(nothing)?)
    }

    async fn read(&self, keys: Vec<Key>) -> Response {
        let encode = |entry: Entry| json!({"value": text(&entry.value), "version": entry.version});
        let entries = self.client.get_many(keys).await?.into_iter();
        Ok(json!({"entries": entries.map(|entry| entry.map(encode)).collect::<Vec<_>>()}))
    }

    async fn commit(&self, checks: Vec<Check>, writes: &[Write]) -> Result<(), Failure> {
        match (checks.as_slice(), writes) {
            ([], [write]) => Ok(self.write_key(None, write).await?),
            // The client has no delete on the condition that the key is absent.
            ([check], [write])
                if check.key == write.key && (check.version.is_some() || write.value.is_some()) =>
            {
                Ok(self.write_key(Some(check), write).await?)
            }
            _ => {
                let operations = TransactionOps {
                    checks,
                    reads: Vec::new(),
                    writes: writes.iter().map(to_mutation).collect::<Result<_, _>>()?,
                };
                let predicates = Predicates::default();
                let commit = self.client.commit_under_new_id(&operations, &predicates);
                Ok(commit.await.map(drop)?)
            }
        }
    }

    async fn write_key(&self, check: Option<&Check>, write: &Write) -> Result<(), Error> {
        if let Some(value) = &write.value {
            return self.put(check, &write.key, value).await.map(drop);
        }
        let delete = self.client.delete(&write.key);
        match check.and_then(|check| check.version) {
            None => delete.await,
            Some(version) => delete.if_version(version).await,
        }
    }

    fn put(&self, check: Option<&Check>, key: &Key, value: &str) -> Put {
        let put = self.client.put(key, value.to_owned());
        match check.map(|check| check.version) {
            None => put,
            Some(None) => put.if_absent(),
            Some(Some(version)) => put.if_version(version),
        }
    }

    async fn add(&self, key: &Key, amount: i64, how: Addition) -> Response {
        let read_and_put = |tx: trandb_client::Transaction| async move {
            let value = tx.get(key).await?;
            let sum = value.map_or(Some(0), |value| parse_integer(&value));
            let sum = sum.ok_or_else(|| Failure::bug(format!("{key} is no integer")))?;
            Ok(tx.put(key, (sum + amount).to_string())?)
        };
        match how {
            Addition::Update => Ok(nothing(self.client.add(key, amount).await?)),
            Addition::Transaction => self.client.transaction(read_and_put).await.map(nothing),
        }
    }

    async fn watch(&self, prefix: String, after: Option<String>) -> Response {
        let watch = self.client.watch(prefix);
        let stream = match after {
            Some(cursor) => watch.after(cursor).await?,
            None => watch.await?,
        };
        let cursor = stream.cursor().to_owned();
        Ok(json!({"watch": self.handles.add_watch(stream), "cursor": cursor}))
    }

    async fn transact(&self, transaction: Transaction) -> Response {
        let reads = transaction.range_reads.iter();
        let request = json!({
            "checks": transaction.conditions,
            "reads": reads.map(|prefix| json!({"prefix": prefix})).collect::<Vec<_>>(),
            "writes": transaction.mutations,
        });
        let request: TransactionRequest = serde_json::from_value(request).map_err(Failure::bug)?;
        let (operations, predicates) = request.check().map_err(Failure::bug)?;
        let client = &self.client;
        let committed = match transaction.id {
            Some(id) => client.commit_with(id, &operations, &predicates).await,
            None => client.commit_under_new_id(&operations, &predicates).await,
        }?;
        let pages: Vec<_> = committed.pages().iter().map(encode_page).collect();
        let updated = operations.updated();
        let sums: Vec<_> = updated.filter_map(|key| committed.integer(key)).collect();
        Ok(json!({
            "pages": pages,
            "sums": sums,
            "deleted": committed.deleted(),
            "is_omitted": committed.results_omitted(),
        }))
    }

    async fn renew_session(&self, id: SessionId) -> Response {
        let is_alive = self.client.session_by_id(id).renew().await?;
        let ended = || Failure::Conflict("the session has ended".to_owned());
        is_alive.then(|| json!({})).ok_or_else(ended)
    }
}

async fn read_snapshot(
    snapshot: &Snapshot,
    prefix: String,
    after: Option<Key>,
    limit: usize,
) -> Response {
    let mut list = snapshot.list(prefix).limit(limit);
    if let Some(after) = after {
        list = list.after(after);
    }
    match list.values().await {
        Ok(page) => Ok(json!({"page": encode_page(&page)})),
        Err(error) if error.code() == Some("cursor_expired") => Ok(json!({"page": null})),
        Err(error) => Err(error.into()),
    }
}

fn to_mutation(write: &Write) -> Result<Mutation, Failure> {
    let key = write.key.clone();
    Ok(match write.value.clone() {
        Some(value) => Mutation::put(key, Value::try_from(value).map_err(Failure::bug)?, None),
        None => Mutation::Delete { key },
    })
}

fn encode_page(page: &RangePage) -> Json {
    let entries = page.values.iter();
    let entries: Vec<_> = entries.map(|one| (&one.key, text(&one.value()))).collect();
    let version = page.range.version.map(|version| version.to_string());
    json!({"entries": entries, "version": version, "next": page.next})
}

fn encode_change(change: &Change) -> Json {
    let value = (change.op == ChangeOp::Put)
        .then(|| text(&change.value().ok().flatten().unwrap_or_default()));
    json!({"key": change.key, "value": value})
}

fn encode_held(Held(handle, token): &Held) -> Json {
    json!({"handle": handle, "token": token.to_string()})
}

/// The `ok` of an operation without a result.
fn nothing<T>(_: T) -> Json {
    json!({})
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
