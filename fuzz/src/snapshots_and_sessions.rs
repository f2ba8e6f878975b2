//! The routes, parameters and headers of snapshots and sessions, with known and arbitrary ids, compared with a map.

use std::{collections::BTreeMap, num::NonZeroU16, str::FromStr, time::Duration};

use arbitrary::{Arbitrary, Unstructured};
use bytes::Bytes;
use http::{Method, Request, header::CONTENT_TYPE, request::Builder};
use http_body_util::Full;
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep};
use trandb_common::{SessionId, SnapshotId, path::encode};
use trandb_server::{App, LocalShards};

use super::response::CheckedResponse;

const STEPS_MAX: usize = 48;
const KEYS: [&str; 5] = ["a", "a/", "a/b", "ab", "b"];
const PREFIXES: [&str; 4] = ["", "", "a", "a/"];

#[derive(Debug, Clone, Copy, Arbitrary)]
enum Step<'a> {
    OpenSnapshot(Options<'a>),
    /// Reads a key in all ways, and the keys of the whole snapshot.
    Read(Id<'a>, u8),
    EndSnapshot(Id<'a>),
    OpenSession(Options<'a>),
    Renew(Id<'a>),
    Close(Id<'a>),
    Put(u8, Option<Id<'a>>),
    /// A transaction that puts a key under a session, or only checks the session.
    Commit(u8, Id<'a>, bool),
    Delete(u8),
    Pause(u8),
}

/// Most options are a prefix and a time to live. The others are these bytes.
#[derive(Debug, Clone, Copy, Arbitrary)]
enum Options<'a> {
    Short(u8, u8),
    Long(u8),
    Body(&'a [u8]),
}

#[derive(Debug, Clone, Copy, Arbitrary)]
enum Id<'a> {
    Latest,
    Known(u8),
    Unknown(u128),
    Text(&'a str),
}

/// The value of each key, with its session.
type Entries = BTreeMap<&'static str, (String, Option<String>)>;

/// A snapshot or a session.
struct Handle {
    id: String,
    ttl: Duration,
    /// `None` after a `DELETE`.
    deadline: Option<Instant>,
    prefix: String,
    entries: Entries,
}

struct Run {
    app: App<LocalShards>,
    entries: Entries,
    snapshots: Vec<Handle>,
    sessions: Vec<Handle>,
    writes: usize,
}

fn key(number: u8) -> &'static str {
    KEYS[usize::from(number) % KEYS.len()]
}

fn request(method: Method, target: &str) -> Builder {
    Request::builder().method(method).uri(target)
}

fn json_of(response: &CheckedResponse) -> Json {
    serde_json::from_slice(&response.body).unwrap_or_default()
}

/// The status with the reason, if there is one.
fn verdict(response: &CheckedResponse) -> String {
    let body = json_of(response);
    let reason = body["reason"].as_str().unwrap_or_default();
    format!("{} {reason}", response.status).trim().to_owned()
}

impl Id<'_> {
    /// The text of the id; as an error if it is malformed.
    fn text<T: FromStr + ToString>(self, handles: &[Handle]) -> Result<String, String> {
        let text = match self {
            Self::Latest => handles.last().map(|handle| handle.id.clone()),
            Self::Known(number) => {
                let handle = handles.get(usize::from(number) % handles.len().max(1));
                handle.map(|handle| handle.id.clone())
            }
            Self::Unknown(number) => Some(format!("{number:032x}")),
            // No part of a URI or a header gives these characters a meaning.
            Self::Text(text) => Some(text.chars().filter(char::is_ascii_alphanumeric).collect()),
        };
        let text = text.filter(|text| !text.is_empty() && text.len() < 1_000);
        let text = text.unwrap_or_else(|| "none".to_owned());
        text.parse::<T>().map(|id| id.to_string()).or(Err(text))
    }
}

impl Handle {
    fn is_alive(&self) -> bool {
        self.deadline.is_some_and(|at| at > Instant::now())
    }
}

fn find<'a>(handles: &'a mut [Handle], id: &Result<String, String>) -> Option<&'a mut Handle> {
    handles.iter_mut().find(|one| id.as_ref() == Ok(&one.id))
}

/// Runs the steps one after another. No task ends due sessions, so their keys stay until a `DELETE`.
pub fn snapshots_and_sessions(data: &[u8]) {
    let mut data = Unstructured::new(data);
    super::run(async {
        let mut run = Run {
            app: super::app(NonZeroU16::new(3).expect("not 0"), 64 << 20),
            entries: Entries::new(),
            snapshots: Vec::new(),
            sessions: Vec::new(),
            writes: 0,
        };
        for _ in 0..STEPS_MAX.min(data.len() / 4) {
            let Ok(step) = Step::arbitrary(&mut data) else {
                return;
            };
            run.step(step).await;
            let present = run.get("/values?prefix=").await;
            assert_eq!(rows(&present), rows_in(&run.entries, ""), "{step:?}");
        }
    });
}

fn rows(page: &CheckedResponse) -> Vec<(Json, Json)> {
    let values = json_of(page)["values"].as_array().cloned().expect("a page");
    let values = values.into_iter().filter(|row| !row["version"].is_null());
    values
        .map(|row| (row["key"].clone(), row["text"].clone()))
        .collect()
}

fn rows_in(entries: &Entries, prefix: &str) -> Vec<(Json, Json)> {
    let entries = entries.iter().filter(|(key, _)| key.starts_with(prefix));
    entries
        .map(|(key, (text, _))| (json!(key), json!(text)))
        .collect()
}

impl Run {
    async fn send(&self, request: Builder, body: impl Into<Bytes>) -> CheckedResponse {
        let request = request.header(CONTENT_TYPE, "application/json");
        let request = request.body(Full::new(body.into())).expect("legal");
        let method = request.method().clone();
        CheckedResponse::from_response(&method, self.app.handle(request).await).await
    }

    async fn get(&self, target: &str) -> CheckedResponse {
        self.send(request(Method::GET, target), "").await
    }

    async fn step(&mut self, step: Step<'_>) {
        match step {
            Step::OpenSnapshot(options) => {
                let handle = self.open("snapshot", options).await;
                self.snapshots.extend(handle);
            }
            Step::OpenSession(options) => {
                let handle = self.open("session", options).await;
                self.sessions.extend(handle);
            }
            Step::Read(id, number) => self.read(id, key(number)).await,
            Step::EndSnapshot(id) => {
                let id = id.text::<SnapshotId>(&self.snapshots);
                self.delete("snapshots", &id).await;
                if let Some(snapshot) = find(&mut self.snapshots, &id) {
                    snapshot.deadline = None;
                }
            }
            Step::Close(id) => {
                let id = id.text::<SessionId>(&self.sessions);
                self.delete("sessions", &id).await;
                if let Some(session) = find(&mut self.sessions, &id) {
                    session.deadline = None;
                    self.entries.retain(|_, (_, own)| *own != id.clone().ok());
                }
            }
            Step::Renew(id) => {
                let id = id.text::<SessionId>(&self.sessions);
                let (Ok(text) | Err(text)) = &id;
                let renewal = request(Method::POST, &format!("/sessions/{text}/renew"));
                let response = self.send(renewal, "").await;
                if let Some(session) = self.check_under(&id, &response) {
                    session.deadline = Some(Instant::now() + session.ttl);
                }
            }
            Step::Put(number, id) => self.write(key(number), id, None).await,
            Step::Commit(number, id, joins) => self.write(key(number), Some(id), Some(joins)).await,
            Step::Delete(number) => {
                let target = format!("/keys/{}", encode(key(number)));
                let response = self.send(request(Method::DELETE, &target), "").await;
                assert_eq!(response.status, 204);
                self.entries.remove(key(number));
            }
            Step::Pause(halves) => sleep(Duration::from_millis(500) * (halves % 4).into()).await,
        }
    }

    async fn open(&self, kind: &str, options: Options<'_>) -> Option<Handle> {
        let legal = |prefix: u8, ttl: u8| {
            let mut body = json!({"ttl": ttl});
            if kind == "snapshot" {
                body["prefix"] = json!(PREFIXES[usize::from(prefix) % PREFIXES.len()]);
            }
            body.to_string().into_bytes()
        };
        let body = match options {
            Options::Short(prefix, ttl) => legal(prefix, ttl % 2 + 1),
            Options::Long(prefix) => legal(prefix, 200),
            Options::Body(bytes) => bytes.to_vec(),
        };
        let asked: Json = serde_json::from_slice(&body).unwrap_or_default();
        let opening = request(Method::POST, &format!("/{kind}s"));
        let response = self.send(opening, body).await;
        if matches!((options, response.status), (Options::Body(_), 400..500)) {
            return None;
        }
        let opened = json_of(&response);
        assert!(asked["ttl"].is_null() || asked["ttl"] == opened["ttl"]);
        let ttl = Duration::from_secs(opened["ttl"].as_u64().expect("a time to live"));
        Some(Handle {
            id: opened[kind].as_str().expect("an id").to_owned(),
            ttl,
            deadline: Some(Instant::now() + ttl),
            prefix: asked["prefix"].as_str().unwrap_or_default().to_owned(),
            entries: self.entries.clone(),
        })
    }

    async fn delete(&self, route: &str, id: &Result<String, String>) {
        let (Ok(text) | Err(text)) = id;
        let deletion = request(Method::DELETE, &format!("/{route}/{text}"));
        let status = self.send(deletion, "").await.status;
        assert_eq!(status, if id.is_ok() { 204 } else { 400 }, "{id:?}");
    }

    /// Checks the response to a request that needs a session. Returns that if it is alive.
    fn check_under(
        &mut self,
        id: &Result<String, String>,
        response: &CheckedResponse,
    ) -> Option<&mut Handle> {
        let session = find(&mut self.sessions, id).filter(|session| session.is_alive());
        let expected = match (id, &session) {
            (Err(_), _) => "400",
            (_, None) => "409 session_ended",
            (_, Some(_)) => "200",
        };
        assert_eq!(verdict(response), expected, "{id:?}: {response:?}");
        session
    }

    /// Writes by `PUT`, or by a transaction whose key `joins` the session or not.
    async fn write(&mut self, key: &'static str, id: Option<Id<'_>>, joins: Option<bool>) {
        self.writes += 1;
        let value = format!("value {}", self.writes);
        let id = id.map(|id| id.text::<SessionId>(&self.sessions));
        let session = id.clone().map(|(Ok(text) | Err(text))| text);
        let response = if let Some(joins) = joins {
            let mut body = json!({"writes": [{"op": "put", "key": key, "text": value}]});
            if joins {
                body["writes"][0]["session"] = json!(session);
            } else {
                body["checks"] = json!([{"session": session}]);
            }
            let commit = request(Method::POST, "/transactions");
            self.send(commit, body.to_string()).await
        } else {
            let put = request(Method::PUT, &format!("/keys/{}", encode(key)));
            let with_session = |put: Builder, id| put.header("Trandb-Session", id);
            let put = session.iter().fold(put, with_session);
            self.send(put, value.clone()).await
        };
        match &id {
            Some(id) if self.check_under(id, &response).is_none() => return,
            _ => assert_eq!(response.status, 200),
        }
        let session = session.filter(|_| joins != Some(false));
        self.entries.insert(key, (value, session));
    }

    async fn read(&mut self, id: Id<'_>, key: &str) {
        let id = id.text::<SnapshotId>(&self.snapshots);
        let (Ok(text) | Err(text), encoded) = (&id, encode(key));
        let mut responses = Vec::new();
        for target in [
            "/values?".to_owned(),
            "/keys?".to_owned(),
            "/count?".to_owned(),
            format!("/values?key={encoded}&"),
            format!("/keys/{encoded}?"),
        ] {
            responses.push(self.get(&format!("{target}snapshot={text}")).await);
        }
        let verdicts: Vec<_> = responses.iter().map(verdict).collect();
        let snapshot = find(&mut self.snapshots, &id).filter(|one| one.deadline.is_some());
        let Some(snapshot) = snapshot else {
            let expected = id.map_or("400", |_| "410 snapshot_ended");
            return assert_eq!(verdicts, [expected; 5]);
        };
        // A shard notices the end of a time to live with its next command.
        if !snapshot.is_alive() && verdicts.iter().any(|one| one == "410 snapshot_ended") {
            return;
        }
        let expected = rows_in(&snapshot.entries, &snapshot.prefix);
        assert_eq!(rows(&responses[0]), expected);
        let listed = json_of(&responses[1])["keys"].take();
        let listed = listed.as_array().expect("a listing").iter();
        assert!(
            listed
                .map(|row| &row["key"])
                .eq(expected.iter().map(|row| &row.0))
        );
        assert_eq!(json_of(&responses[2])["count"], expected.len());
        if !key.starts_with(&snapshot.prefix) {
            return assert_eq!(verdicts[3..], ["400 outside_snapshot"; 2]);
        }
        let own: Vec<_> = expected.into_iter().filter(|row| row.0 == key).collect();
        assert_eq!(rows(&responses[3]), own);
        match own.first() {
            Some((_, value)) => assert_eq!(*value, *String::from_utf8_lossy(&responses[4].body)),
            None => assert_eq!(responses[4].status, 404),
        }
    }
}
