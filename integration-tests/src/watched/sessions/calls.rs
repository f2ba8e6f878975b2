//! Random requests. Each write has a unique text, so an event identifies its request.

use std::{sync::Mutex, time::Duration};

use bytes::Bytes;
use fastrand::Rng;
use futures_util::future::join_all;
use http::Request;
use serde_json::{Value as Json, json};
use tokio::time::sleep;
use trandb_common::path::encode;

use super::{Action, Record, TTL_MAX, guarded_key};
use crate::{
    faults::network::Backend,
    watched::{
        Timeline,
        calls::{END_KEY, PREFIX},
        exchange::{Exchange, json_of, request, rows, text},
    },
};

const SESSIONS_PER_CALLER: usize = 3;
const CALLS_PER_SESSION: usize = 6;

/// The most writes under a session that is left to expire.
const LAST_WRITES_MAX: usize = 12;

const KEYS_PER_CALLER: usize = 6;
const TRANSACTION_TIMEOUT_MS: u64 = 3_000;

/// An action with the `request` of its record.
type Call = (Action, Json);

pub(super) struct Caller<'a, D> {
    exchange: Exchange<D>,
    rng: Rng,
    number: usize,
    timeline: &'a Timeline,
    /// The sessions of all callers, oldest first.
    sessions: &'a Mutex<Vec<String>>,
    /// The number of unique texts so far.
    serial: usize,
    history: Vec<Record>,
}

impl<'a, D: Backend> Caller<'a, D> {
    pub(super) fn new(
        exchange: Exchange<D>,
        rng: Rng,
        number: usize,
        timeline: &'a Timeline,
        sessions: &'a Mutex<Vec<String>>,
    ) -> Self {
        Self {
            exchange,
            rng,
            number,
            timeline,
            sessions,
            serial: 0,
            history: Vec::new(),
        }
    }

    pub(super) async fn run(mut self) -> Vec<Record> {
        for _ in 0..SESSIONS_PER_CALLER {
            let session = self.open().await;
            for _ in 0..CALLS_PER_SESSION {
                if self.rng.u8(..3) == 0 {
                    self.pause().await;
                }
                let call = self.draw_call(&session);
                self.send([call]).await;
            }
            match self.rng.u8(..4) {
                0 => {}
                1 => self.write_until_the_end(&session).await,
                _ => {
                    let close = (Action::Close, json!({"session": session}));
                    let rivals = [self.draw_join(&session), self.guarded_write(&session)];
                    let [join, guarded] = rivals.map(|body| (Action::Write, body));
                    let other = self.draw_call(&session);
                    self.send([join, guarded, other, close]).await;
                }
            }
        }
        self.history
    }

    /// Writes [`END_KEY`]. The transaction reads all keys, so it follows every other one in each valid order.
    pub(super) async fn finish(mut self) -> Vec<Record> {
        loop {
            let put = json!({"op": "put", "key": END_KEY, "text": self.unique_text()});
            let body = json!({"reads": [{"prefix": PREFIX}], "writes": [put]});
            self.send([(Action::Write, body)]).await;
            if self.history.last().is_some_and(Record::has_succeeded) {
                return self.history;
            }
            self.pause().await;
        }
    }

    async fn pause(&mut self) {
        sleep(Duration::from_millis(100 * self.rng.u64(1..5))).await;
    }

    async fn open(&mut self) -> String {
        loop {
            let body = json!({"ttl": self.rng.u64(1..=TTL_MAX)});
            self.send([(Action::Open, body)]).await;
            if let Some(session) = self.history.last().and_then(Record::session) {
                let mut sessions = self.sessions.lock().expect("no panic");
                sessions.push(session.to_owned());
                return session.to_owned();
            }
            self.pause().await;
        }
    }

    /// Keeps writing under a session without a renewal, so that writes meet its expiry.
    async fn write_until_the_end(&mut self, session: &str) {
        for _ in 0..LAST_WRITES_MAX {
            let bodies = [self.draw_join(session), self.guarded_write(session)];
            if self.send(bodies.map(|body| (Action::Write, body))).await {
                return;
            }
            self.pause().await;
        }
    }

    fn unique_text(&mut self) -> String {
        self.serial += 1;
        format!("<{}.{}>", self.number, self.serial)
    }

    /// Draws distinct keys. Most of them are this caller's.
    fn draw_keys(&mut self, count: usize) -> Vec<String> {
        let mut keys = self.rng.choose_multiple(0..KEYS_PER_CALLER, count);
        self.rng.shuffle(&mut keys);
        let name = |key| {
            let owner = self.number ^ usize::from(self.rng.u8(..5) == 0);
            format!("{PREFIX}key/{owner}/{key}")
        };
        keys.into_iter().map(name).collect()
    }

    /// Draws puts and appends of `count` keys, without a session.
    fn draw_writes(&mut self, count: usize) -> Vec<Json> {
        let (keys, text) = (self.draw_keys(count), self.unique_text());
        let write = |key| match self.rng.u8(..8) {
            0 => json!({"op": "put", "key": key, "text": text, "ttl": 1}),
            1..=2 => json!({"op": "append", "key": key, "text": text}),
            _ => json!({"op": "put", "key": key, "text": text}),
        };
        keys.into_iter().map(write).collect()
    }

    /// Draws a transaction whose first key joins `session`, and most of its others.
    fn draw_join(&mut self, session: &str) -> Json {
        let count = self.rng.usize(1..=4);
        let mut writes = self.draw_writes(count);
        for (index, write) in writes.iter_mut().enumerate() {
            if index == 0 || self.rng.u8(..5) > 0 {
                write["session"] = json!(session);
            }
        }
        json!({"writes": writes})
    }

    fn guarded_write(&mut self, session: &str) -> Json {
        let put = json!({"op": "put", "key": guarded_key(session), "text": self.unique_text()});
        json!({"checks": [{"session": session}], "writes": [put]})
    }

    fn draw_call(&mut self, own: &str) -> Call {
        let session = if self.rng.u8(..5) == 0 {
            let sessions = self.sessions.lock().expect("no panic");
            let recent = sessions.iter().rev().take(6);
            self.rng.choice(recent).expect("its own").clone()
        } else {
            own.to_owned()
        };
        let body = match self.rng.u8(..20) {
            0..=8 => self.draw_join(&session),
            9..=10 => self.guarded_write(&session),
            11..=13 => json!({"writes": self.draw_writes(1)}),
            14 => {
                let delete = json!({"op": "delete", "key": self.draw_keys(1)[0]});
                let receipt = format!("{PREFIX}receipt/{}", self.number);
                json!({"writes": [delete, {"op": "put", "key": receipt, "text": self.unique_text()}]})
            }
            15..=18 => return (Action::Renew, json!({"session": session})),
            _ => return (Action::Close, json!({"session": session})),
        };
        (Action::Write, body)
    }

    /// Sends `calls` at once. Each that shows the end of its session is followed by a read. Returns whether one did.
    async fn send(&mut self, calls: impl IntoIterator<Item = Call>) -> bool {
        let caller = &*self;
        let exchanges = calls.into_iter().map(|call| async move {
            let mut records = vec![caller.exchange(call).await];
            if records[0].shows_end() {
                records.push(caller.exchange((Action::Read, Json::Null)).await);
            }
            records
        });
        let records = join_all(exchanges).await.concat();
        let shows_end = records.iter().any(Record::shows_end);
        self.history.extend(records);
        shows_end
    }

    async fn exchange(&self, (action, body): Call) -> Record {
        let invoked = self.timeline.now();
        let response = self.exchange.send(to_http(action, &body)).await;
        Record {
            action,
            request: body,
            invoked,
            returned: self.timeline.now(),
            status: response.as_ref().map(http::Response::status),
            response: response.as_ref().map(json_of).unwrap_or_default(),
        }
    }
}

fn to_http(action: Action, body: &Json) -> Request<Bytes> {
    let session = format!("/sessions/{}", text(&body["session"]));
    match (action, rows(&body["writes"])) {
        (Action::Open, _) => request("POST", "/sessions", body),
        (Action::Renew, _) => request("POST", &format!("{session}/renew"), &Json::Null),
        (Action::Close, _) => request("DELETE", &session, &Json::Null),
        (Action::Read, _) => request("GET", &format!("/values?prefix={PREFIX}"), &Json::Null),
        (Action::Write, [put])
            if put["op"] == "put"
                && put["ttl"].is_null()
                && text(&put["key"]).contains("/key/") =>
        {
            let mut request = Request::put(format!("/keys/{}", encode(text(&put["key"]))));
            if let Some(session) = put["session"].as_str() {
                request = request.header("Trandb-Session", session);
            }
            let value = text(&put["text"]).to_owned();
            request.body(value.into()).expect("a legal request")
        }
        (Action::Write, _) => {
            let mut body = body.clone();
            body["timeout_ms"] = json!(TRANSACTION_TIMEOUT_MS);
            request("POST", "/transactions", &body)
        }
    }
}
