//! A driver as a [`Store`].
//!
//! The trait asks for one attempt at one node, and these clients retry and fail over. A checker needs only the claim
//! of each result, and a client makes the same claims about a whole call: `failed` and `conflict` say that no copy of
//! its write has happened or ever will. So results pass unchanged, except in [`DriverStore::judge_copy`].

use std::{
    collections::HashSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use trandb_common::TransactionId;
use trandb_verify::{
    Check, Condition, Entry, Error, Mutation, Page, Results, Snapshot, Store, Transaction, Watch,
    WatchEvent, WorkloadKind, Write,
};

use super::{
    driver::{Channel, Reply},
    tally::{Outcome, Response, Tally},
};

/// The operations that the workloads wait for.
pub(crate) const OPS: &[&str] = &[
    "read",
    "commit",
    "list",
    "add",
    "add_once",
    "count",
    "delete_prefix",
    "put_expiring",
    "watch",
    "next",
    "read_range",
    "transact",
    "open_snapshot",
    "read_snapshot",
    "close_snapshot",
    "open_session",
    "renew_session",
    "close_session",
    "acquire",
];

/// The state that the stores of a run share.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) tally: Tally,
    /// The ids of transactions of which a copy has committed.
    committed: Mutex<HashSet<u64>>,
    /// Whether the next `add` is a transaction function.
    adds_by_transaction: AtomicBool,
}

#[derive(Clone)]
pub(crate) struct DriverStore {
    /// The index of the driver.
    pub(crate) index: usize,
    pub(crate) channel: Channel,
    pub(crate) shared: Arc<Shared>,
}

impl DriverStore {
    /// Sends a request, and counts its response for the workload of `key`.
    async fn call(&self, op: &'static str, key: &str, mut fields: Json) -> Result<Reply, Error> {
        fields["op"] = op.into();
        let result = self.channel.call(fields).await;
        self.shared.tally.add(Response {
            driver: self.index,
            op,
            // Keys begin with `verify/run-ID/WORKLOAD/`.
            workload: key.split('/').nth(2).and_then(WorkloadKind::from_name),
            outcome: Outcome::of(&result),
        });
        result
    }

    /// Judges one of several calls under the same id.
    ///
    /// A client that gives up aborts the id, and the server answers the other calls with a conflict. That conflict
    /// names no false condition. Once a copy has committed, no abort can succeed, and every conflict counts.
    fn judge_copy(&self, id: u64, result: Result<Reply, Error>) -> Result<Reply, Error> {
        let mut committed = self.shared.committed.lock().expect("no panic");
        match &result {
            Ok(_) => drop(committed.insert(id)),
            Err(Error::Conflict) if !committed.contains(&id) => {
                return Err(Error::Failed("the id may have been aborted".to_owned()));
            }
            Err(_) => {}
        }
        result
    }
}

#[async_trait]
impl Store for DriverStore {
    async fn read(&self, keys: &[String]) -> Result<Vec<Option<Entry>>, Error> {
        let key = keys.first().map_or("", String::as_str);
        let reply = self.call("read", key, json!({"keys": keys})).await?;
        let entries: Vec<Option<EntryFields>> = reply.field("entries");
        assert_eq!(entries.len(), keys.len(), "entries for {keys:?}");
        let convert = |EntryFields { value, version }| Entry { value, version };
        Ok(entries.into_iter().map(|one| one.map(convert)).collect())
    }

    async fn commit(&self, checks: &[Check], writes: &[Write]) -> Result<(), Error> {
        let key = writes.first().map_or("", |write| &write.key);
        let checks: Vec<_> = checks.iter().map(encode_check).collect();
        let writes = writes.iter();
        let writes = writes.map(|Write { key, value }| json!({"key": key, "value": value}));
        let fields = json!({"checks": checks, "writes": writes.collect::<Vec<_>>()});
        self.call("commit", key, fields).await.map(drop)
    }

    async fn list(&self, prefix: &str, limit: usize) -> Result<Vec<String>, Error> {
        let fields = json!({"prefix": prefix, "limit": limit});
        Ok(self.call("list", prefix, fields).await?.field("keys"))
    }

    async fn add(&self, key: &str, amount: i64) -> Result<(), Error> {
        let toggle = &self.shared.adds_by_transaction;
        let is_transaction = toggle.fetch_not(Ordering::Relaxed);
        let how = ["update", "transaction"][usize::from(is_transaction)];
        let fields = json!({"key": key, "amount": amount, "how": how});
        self.call("add", key, fields).await.map(drop)
    }

    async fn count(&self, prefix: &str) -> Result<u64, Error> {
        let fields = json!({"prefix": prefix});
        Ok(self.call("count", prefix, fields).await?.field("count"))
    }

    async fn delete_prefix(&self, prefix: &str) -> Result<(), Error> {
        let fields = json!({"prefix": prefix});
        self.call("delete_prefix", prefix, fields).await.map(drop)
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
        let check = check.map(encode_check);
        let fields = json!({"check": check, "key": key, "value": value, "ttl": ttl.as_secs()});
        let reply = self.call("put_expiring", key, fields).await?;
        Ok(reply.field("version"))
    }

    fn can_add_once(&self) -> bool {
        true
    }

    async fn add_once(&self, id: u64, key: &str, amount: i64) -> Result<i64, Error> {
        let fields = json!({"transaction": uuid(id), "key": key, "amount": amount});
        Ok(self.call("add_once", key, fields).await?.field("sum"))
    }

    fn can_watch(&self) -> bool {
        true
    }

    async fn watch(&self, prefix: &str, after: Option<&str>) -> Result<Watch, Error> {
        let fields = json!({"prefix": prefix, "after": after});
        let reply = self.call("watch", "", fields).await?;
        let cursor = reply.field("cursor");
        let watch = reply.watch.expect("the number of a watch");
        let events = stream::unfold((self.clone(), watch), async |(store, watch)| {
            let reply = store.call("next", "", json!({"watch": watch.number})).await;
            Some((reply.map(|reply| decode_event(&reply)), (store, watch)))
        });
        let events = events.boxed();
        Ok(Watch { cursor, events })
    }

    fn can_transact(&self) -> bool {
        true
    }

    async fn read_range(&self, prefix: &str) -> Result<Page, Error> {
        let fields = json!({"prefix": prefix});
        let page: PageFields = self.call("read_range", prefix, fields).await?.parse();
        if page.next.is_some() {
            return Err(Error::Failed("the page ends before its range".to_owned()));
        }
        Ok(page.into())
    }

    async fn transact(&self, transaction: &Transaction) -> Result<Results, Error> {
        let conditions = transaction.conditions.iter().map(encode_condition);
        let mutations: Vec<_> = transaction.mutations.iter().map(encode_mutation).collect();
        let fields = json!({
            "transaction": transaction.id.map(uuid),
            "conditions": conditions.collect::<Vec<_>>(),
            "range_reads": transaction.range_reads,
            "mutations": mutations,
        });
        let key = mutations.iter().find_map(|one| one["key"].as_str());
        let result = self.call("transact", key.unwrap_or_default(), fields).await;
        let reply = match transaction.id {
            Some(id) => self.judge_copy(id, result)?,
            None => result?,
        };
        let pages: Vec<PageFields> = reply.field("pages");
        let mut results = Results::default();
        results.pages = pages.into_iter().map(Page::from).collect();
        results.sums = reply.field("sums");
        results.deleted = reply.field("deleted");
        results.is_omitted = reply.field("is_omitted");
        Ok(results)
    }

    fn can_snapshot(&self) -> bool {
        true
    }

    async fn open_snapshot(&self, prefix: &str, ttl: Duration) -> Result<Snapshot, Error> {
        let fields = json!({"prefix": prefix, "ttl": ttl.as_secs()});
        let reply = self.call("open_snapshot", prefix, fields).await?;
        let (id, cursor) = (reply.field("snapshot"), reply.field("cursor"));
        Ok(Snapshot::new(id, cursor))
    }

    async fn read_snapshot(
        &self,
        id: &str,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Option<Page>, Error> {
        let fields = json!({"snapshot": id, "prefix": prefix, "after": after, "limit": limit});
        let reply = self.call("read_snapshot", prefix, fields).await?;
        Ok(reply.field::<Option<PageFields>>("page").map(Page::from))
    }

    async fn close_snapshot(&self, id: &str) -> Result<(), Error> {
        let fields = json!({"snapshot": id});
        self.call("close_snapshot", "", fields).await.map(drop)
    }

    fn can_open_sessions(&self) -> bool {
        true
    }

    async fn open_session(&self, ttl: Duration) -> Result<String, Error> {
        let fields = json!({"ttl": ttl.as_secs()});
        let reply = self.call("open_session", "", fields).await?;
        Ok(reply.field("session"))
    }

    async fn renew_session(&self, id: &str) -> Result<(), Error> {
        let fields = json!({"session": id});
        self.call("renew_session", "", fields).await.map(drop)
    }

    async fn close_session(&self, id: &str) -> Result<(), Error> {
        let fields = json!({"session": id});
        self.call("close_session", "", fields).await.map(drop)
    }

    async fn acquire(&self, session: &str, key: &str, value: &str) -> Result<u128, Error> {
        let fields = json!({"session": session, "key": key, "value": value});
        Ok(self.call("acquire", key, fields).await?.token())
    }
}

#[derive(Deserialize)]
pub(crate) struct EntryFields {
    pub(crate) value: String,
    version: String,
}

#[derive(Deserialize)]
struct WriteFields {
    key: String,
    value: Option<String>,
}

#[derive(Deserialize)]
struct PageFields {
    entries: Vec<(String, String)>,
    version: Option<String>,
    next: Option<String>,
}

impl From<PageFields> for Page {
    fn from(fields: PageFields) -> Self {
        let mut page = Self::default();
        (page.entries, page.version, page.next) = (fields.entries, fields.version, fields.next);
        page
    }
}

fn decode_event(reply: &Reply) -> WatchEvent {
    let changes: Vec<WriteFields> = reply.field("changes");
    let convert = |WriteFields { key, value }| Write { key, value };
    WatchEvent {
        changes: changes.into_iter().map(convert).collect(),
        cursor: reply.field("cursor"),
    }
}

fn encode_check(Check { key, version }: &Check) -> Json {
    json!({"key": key, "version": version})
}

fn encode_condition(condition: &Condition) -> Json {
    match condition {
        Condition::RangeVersion(prefix, version) => json!({"prefix": prefix, "version": version}),
        Condition::CountAtMost(prefix, most) => json!({"prefix": prefix, "count_at_most": most}),
        Condition::Exists(key, exists) => json!({"key": key, "exists": exists}),
        Condition::Equals(key, text) => json!({"key": key, "text": text}),
        Condition::AtLeast(key, least) => json!({"key": key, "at_least": least}),
        Condition::AtMost(key, most) => json!({"key": key, "at_most": most}),
        Condition::SessionAlive(session) => json!({"session": session}),
        other => panic!("the protocol lacks {other:?}"),
    }
}

fn encode_mutation(mutation: &Mutation) -> Json {
    match mutation {
        Mutation::Put(key, text) => json!({"op": "put", "key": key, "text": text}),
        Mutation::Delete(key) => json!({"op": "delete", "key": key}),
        Mutation::Add(key, number) => json!({"op": "add", "key": key, "number": number}),
        Mutation::DeleteRange(prefix) => json!({"op": "delete", "prefix": prefix}),
        Mutation::PutInSession {
            key,
            value,
            session,
        } => json!({"op": "put", "key": key, "text": value, "session": session}),
        other => panic!("the protocol lacks {other:?}"),
    }
}

fn uuid(id: u64) -> TransactionId {
    TransactionId(id.into())
}
