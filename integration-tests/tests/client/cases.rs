//! The cases of `client/cases`, which all clients share.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use trandb_client::{
    Client, Error, Key, KeyRange, KeyUpdate, List, Lock, Put, PutMany, Transaction, TransactionId,
    tuple::{self, Part},
};

use super::single_keys::in_process;

const CALLS: &str = include_str!("../../../client/cases/calls.json");
const TUPLE_KEYS: &str = include_str!("../../../client/cases/tuple-keys.json");

/// The text of each key, and its time to live in seconds.
pub(super) type Rows = BTreeMap<String, (String, Option<u64>)>;

#[derive(Deserialize)]
struct Case {
    name: String,
    before: BTreeMap<String, Json>,
    steps: Vec<Step>,
    after: BTreeMap<String, Json>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Step {
    call: String,
    args: Json,
    ttl: Option<u64>,
    keep_ttl: bool,
    id: Option<TransactionId>,
    after: Option<String>,
    limit: Option<usize>,
    #[serde(deserialize_with = "even_if_null")]
    returns: Option<Json>,
    fails: Option<String>,
    #[serde(rename = "steps")]
    inner: Vec<Step>,
}

fn even_if_null<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<Json>, D::Error> {
    Json::deserialize(from).map(Some)
}

pub(super) fn text(value: Bytes) -> String {
    String::from_utf8(value.into()).expect("text")
}

fn string(json: &Json) -> &str {
    json.as_str().expect("a string")
}

/// Replaces all keys by `rows`.
pub(super) async fn write_rows(client: &Client, rows: &Rows) {
    let (tx, mut all) = (client.begin(), KeyRange::default());
    all.start = Key::new("\0").ok();
    tx.delete_range(all).expect("open");
    for (key, (text, ttl)) in rows.clone() {
        match ttl {
            Some(ttl) => tx.put_with_ttl(key, text, Duration::from_secs(ttl)),
            None => tx.put(key, text),
        }
        .expect("legal");
    }
    tx.commit().await.expect("written");
}

pub(super) async fn read_rows(client: &Client) -> Rows {
    let entries = client
        .list("")
        .values()
        .await
        .expect("read")
        .values
        .into_iter();
    entries
        .map(|entry| {
            (
                entry.key.to_string(),
                (text(entry.value()), entry.ttl.map(u64::from)),
            )
        })
        .collect()
}

fn to_rows(values: BTreeMap<String, Json>) -> Rows {
    let to_row = |row: &Json| {
        (
            string(row.get("text").unwrap_or(row)).into(),
            row["ttl"].as_u64(),
        )
    };
    values
        .into_iter()
        .map(|(key, row)| (key, to_row(&row)))
        .collect()
}

fn kind_of(error: &Error) -> &str {
    match error.problem() {
        _ if error.is_lock_lost() => "lost",
        _ if error.is_unmet_condition() => "unmet_condition",
        _ if error.is_conflict() => "conflict",
        Some(problem) => &problem.code,
        None if error.tries() == 0 => "invalid_argument",
        None => "no response",
    }
}

fn nothing<T>(_: T) -> Json {
    Json::Null
}

impl Step {
    fn key(&self) -> &str {
        string(&self.args[0])
    }

    fn value(&self) -> &str {
        string(&self.args[1])
    }

    /// Rust has no default arguments, so an addition gets its 1 here.
    fn number(&self) -> i64 {
        self.args[1].as_i64().unwrap_or(1)
    }

    fn seconds(&self) -> Duration {
        Duration::from_secs(self.number().unsigned_abs())
    }

    fn range(&self) -> KeyRange {
        KeyRange::prefix(self.key())
    }

    fn with_ttl<W>(&self, write: W, set: fn(W, Duration) -> W) -> W {
        self.ttl
            .map(Duration::from_secs)
            .into_iter()
            .fold(write, set)
    }

    /// Compares the result. An error that the step does not expect goes to the enclosing step.
    fn check(&self, result: Result<Json, Error>) -> Result<(), Error> {
        if let Some(kind) = &self.fails {
            assert_eq!(
                result.as_ref().map_err(kind_of),
                Err(kind.as_str()),
                "{self:?}"
            );
        } else {
            let result = result?;
            assert_eq!(
                &result,
                self.returns.as_ref().unwrap_or(&result),
                "{self:?}"
            );
        }
        Ok(())
    }

    async fn call_client(&self, client: &Client, lock: Option<&Lock>) -> Result<Json, Error> {
        let lock_ttl = self.ttl.map_or(Lock::DEFAULT_TTL, Duration::from_secs);
        let put = || self.with_ttl(client.put(self.key(), self.value()), Put::ttl);
        Ok(match self.call.as_str() {
            "get_value" => json!(client.get_value(self.key()).await?.map(text)),
            "get_json" => json!(client.get_json::<Json>(self.key()).await?),
            "put" if self.keep_ttl => nothing(put().keep_ttl().await?),
            "put" => nothing(put().await?),
            "put_if_absent" => nothing(put().if_absent().await?),
            "put_json" => nothing(client.put_json(self.key(), &self.args[1])?.await?),
            "put_many" => {
                let values = self.args[0].as_object().expect("an object").iter();
                let put = client.put_many(values.map(|(key, value)| (key, string(value))));
                nothing(self.with_ttl(put, PutMany::ttl).await?)
            }
            "add" => {
                let add = client.add(self.key(), self.number());
                json!(self.with_ttl(add, KeyUpdate::ttl).await?)
            }
            "delete" => client.delete(self.key()).await.map(nothing)?,
            "delete_if_exists" => Json::Bool(match self.id {
                Some(id) => client.delete_if_exists_as(id, self.key()).await?,
                None => client.delete_if_exists(self.key()).await?,
            }),
            "folder_page" => self.folder_page(client).await?,
            "delete_range" => json!(client.delete_range(self.range()).await?),
            "set_ttl" => json!(client.set_ttl(self.key(), self.seconds()).await?),
            "persist" => json!(client.persist(self.key()).await?),
            "try_lock" => {
                // A drop would release the lock.
                let lock = client.unguarded().try_lock(self.key(), lock_ttl).await?;
                json!(lock.map(std::mem::forget).is_some())
            }
            "with_lock" => {
                let work = async |lock: &Lock| run(client, &self.inner, Some(lock)).await;
                client
                    .with_lock(self.key(), lock_ttl, work)
                    .await
                    .map(nothing)?
            }
            "transaction" => {
                let committed = client.transaction(|tx| async move {
                    for step in &self.inner {
                        step.check(step.call_transaction(&tx, lock).await)?;
                    }
                    Ok::<_, Error>(Json::Null)
                });
                committed.await?
            }
            other => panic!("no call {other} of a client"),
        })
    }

    async fn folder_page(&self, client: &Client) -> Result<Json, Error> {
        let list = self.after.iter().fold(client.list(self.key()), List::after);
        let list = self.limit.into_iter().fold(list, List::limit);
        let delimiters = Vec::<&str>::deserialize(&self.args[1]).expect("texts");
        let page = list.folder_page(&delimiters).await?;
        let keys: Vec<_> = page.keys.iter().map(|row| &row.key).collect();
        Ok(json!({"keys": keys, "folders": page.folders, "next": page.next}))
    }

    async fn call_transaction(&self, tx: &Transaction, lock: Option<&Lock>) -> Result<Json, Error> {
        match (self.call.as_str(), self.ttl.map(Duration::from_secs)) {
            ("put", Some(ttl)) => tx.put_with_ttl(self.key(), self.value(), ttl),
            ("put", None) if self.keep_ttl => tx.put_keeping_ttl(self.key(), self.value()),
            ("put", None) => tx.put(self.key(), self.value()),
            ("get_value", None) => return Ok(json!(tx.get_value(self.key()).await?.map(text))),
            ("get_json", None) => return Ok(json!(tx.get_json::<Json>(self.key()).await?)),
            ("put_json", None) => tx.put_json(self.key(), &self.args[1]),
            ("add", None) => tx.add(self.key(), self.number()),
            ("max", None) => tx.set_if_greater(self.key(), self.number()),
            ("append", None) => tx.append(self.key(), self.value()),
            ("delete", None) => tx.delete(self.key()),
            ("delete_range", None) => tx.delete_range(self.range()),
            ("set_ttl", None) => tx.set_ttl(self.key(), self.seconds()),
            ("persist", None) => tx.persist(self.key()),
            ("require_lock", None) => tx.require(lock.expect("within with_lock")),
            ("require_exists", None) => tx.require_exists(self.key()),
            ("require_absent", None) => tx.require_absent(self.key()),
            ("require_equals", None) => tx.require_equals(self.key(), self.value()),
            ("require_at_least", None) => tx.require_at_least(self.key(), self.number()),
            ("require_at_most", None) => tx.require_at_most(self.key(), self.number()),
            ("require_empty", None) => tx.require_empty(self.range()),
            ("require_count_at_most", None) => {
                tx.require_count_at_most(self.range(), self.number().unsigned_abs())
            }
            other => panic!("no call {other:?} of a transaction"),
        }
        .map(nothing)
    }
}

async fn run(client: &Client, steps: &[Step], lock: Option<&Lock>) -> Result<(), Error> {
    for step in steps {
        step.check(Box::pin(step.call_client(client, lock)).await)?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn calls_agree_with_the_other_clients() {
    let (_server, client) = in_process(&["--shards=4"]);
    for case in serde_json::from_str::<Vec<Case>>(CALLS).expect("cases") {
        println!("{}", case.name);
        write_rows(&client, &to_rows(case.before)).await;
        run(&client, &case.steps, None).await.expect(&case.name);
        assert_eq!(read_rows(&client).await, to_rows(case.after));
    }
}

/// The `invalid_parts` have no type that converts into a part.
#[test]
fn tuple_keys_agree_with_the_other_clients() {
    let cases: BTreeMap<String, Vec<Json>> = serde_json::from_str(TUPLE_KEYS).expect("cases");
    let to_part = |part: &Json| match part.get("integer") {
        Some(digits) => Part::Integer(string(digits).parse().expect("an integer")),
        None => string(part).into(),
    };
    let mut tuples = Vec::new();
    for row in &cases["ordered"] {
        let parts: Vec<_> = row["parts"]
            .as_array()
            .expect("parts")
            .iter()
            .map(to_part)
            .collect();
        assert_eq!(tuple::key(&parts), string(&row["key"]));
        assert_eq!(
            tuple::parse_key(string(&row["key"])).expect("a tuple"),
            parts
        );
        tuples.push(parts);
    }
    assert!(tuples.is_sorted());
    for key in cases["invalid_keys"].iter().map(string) {
        tuple::parse_key(key).expect_err(key);
    }
}
