//! The requests of TranDB's client libraries with their default settings.
//!
//! Each write has a new id, and its receipt goes back to the server. All connections of a load share one [`Client`],
//! like the threads or tasks of an application. The tests compare these requests with those of the real libraries.

mod codec;
#[cfg(test)]
mod tests;

use std::{
    borrow::Cow,
    sync::{Mutex, MutexGuard, PoisonError},
    time::UNIX_EPOCH,
};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use trandb_common::TransactionId;

pub(crate) use self::codec::ClientCodec;
use super::http::HttpResponse;

/// Number of receipts that the Python client collects before it sends them.
pub(crate) const PYTHON_RECEIPT_BATCH: usize = 256;

/// Number of receipts that the JavaScript client collects before it sends them.
const JAVASCRIPT_RECEIPT_BATCH: usize = 256;

/// The value of the header `Trandb-Database` that asks the server for its id.
const UNKNOWN_DATABASE: &str = "?";

const PYTHON_HEADERS: &str = concat!(
    "User-Agent: trandb-python/",
    env!("CARGO_PKG_VERSION"),
    "\r\nAccept-Encoding: identity\r\n"
);

/// A client library. Both send an id as a header, and batches of receipts as separate requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Library {
    Python,
    /// The client in Node.
    JavaScript,
}

/// The operations of a transaction that writes. Keys need no escaping in JSON.
#[derive(Default)]
pub(crate) struct Commit {
    checks: String,
    writes: String,
    first_key: String,
}

impl Commit {
    /// Adds a check, given as a JSON object.
    pub(crate) fn check(&mut self, check: &str) {
        push_element(&mut self.checks, &[check]);
    }

    pub(crate) fn check_version(&mut self, key: &str, version: &str) {
        self.check(&format!(r#"{{"key":"{key}","version":"{version}"}}"#));
    }

    pub(crate) fn put(&mut self, key: &str, value: &[u8]) {
        self.write(
            "put",
            key,
            &[r#""value":""#, &BASE64.encode(value), "\""].concat(),
        );
    }

    pub(crate) fn add(&mut self, key: &str, number: i64) {
        self.write("add", key, &format!(r#""number":{number}"#));
    }

    fn write(&mut self, op: &str, key: &str, operand: &str) {
        if self.writes.is_empty() {
            key.clone_into(&mut self.first_key);
        }
        let parts = [r#"{"op":""#, op, r#"","key":""#, key, "\",", operand, "}"];
        push_element(&mut self.writes, &parts);
    }
}

/// Encodes the requests of one client, and keeps its receipts.
pub struct Client {
    library: Library,
    /// The line of the header with the token. Empty without a token.
    authorization: String,
    /// The value of the header `Trandb-Database`.
    database: Mutex<String>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Seeded at random: a server would answer a repeated id from its outcome.
    ids: fastrand::Rng,
    unacknowledged: Unacknowledged,
    /// The greatest first key of the writes. A batch of receipts checks an extension of this key.
    key_max: String,
}

#[derive(Default)]
struct Unacknowledged {
    /// The elements of a JSON array.
    receipts: String,
    count: usize,
}

impl Client {
    pub(crate) fn new(library: Library) -> Self {
        Self {
            library,
            authorization: String::new(),
            database: Mutex::new(UNKNOWN_DATABASE.to_owned()),
            state: Mutex::default(),
        }
    }

    pub(crate) fn with_token(mut self, token: &str) -> Self {
        self.authorization = match self.library {
            Library::Python => format!("Authorization: Bearer {token}\r\n"),
            Library::JavaScript => format!("authorization: Bearer {token}\r\n"),
        };
        self
    }

    /// Appends a read of `key` to `out`.
    pub(crate) fn get(&self, key: &str, out: &mut Vec<u8>) {
        self.encode(&["GET /keys/", &escape(key)], None, Body::None, out);
    }

    /// Appends a write of `key` to `out`.
    pub(crate) fn put(&self, key: &str, value: &[u8], out: &mut Vec<u8>) {
        let target = ["PUT /keys/", &escape(key)];
        self.encode(&target, Some(&self.new_id(key)), Body::Bytes(value), out);
    }

    /// Appends an addition of 1 to `out`.
    pub(crate) fn increment(&self, key: &str, out: &mut Vec<u8>) {
        let target = ["POST /keys/", &escape(key), "/add"];
        self.encode(&target, Some(&self.new_id(key)), Body::Bytes(b"1"), out);
    }

    /// Appends Python's read of several keys at one moment to `out`.
    pub(crate) fn get_many(&self, keys: &[&str], out: &mut Vec<u8>) {
        let mut reads = String::new();
        for key in keys {
            push_element(&mut reads, &[r#"{"key":""#, key, "\"}"]);
        }
        let body = format!(r#"{{"checks":[],"reads":[{reads}],"writes":[]}}"#);
        self.post("/transactions", &body, out);
    }

    /// Appends Python's read of the first page of `prefix` to `out`.
    pub(crate) fn page(&self, prefix: &str, out: &mut Vec<u8>) {
        let target = ["GET /values?prefix=", &escape(prefix), "&limit=1000"];
        self.encode(&target, None, Body::None, out);
    }

    /// Appends Python's transaction to `out`.
    pub(crate) fn commit(&self, commit: &Commit, out: &mut Vec<u8>) {
        let (id, mut body) = (self.new_id(&commit.first_key), String::with_capacity(1024));
        body.extend([r#"{"checks":["#, &commit.checks, r#"],"reads":[],"#]);
        body.extend([r#""writes":["#, &commit.writes, r#"],"timeout_ms":3600}"#]);
        self.encode(&["POST /transactions"], Some(&id), Body::Json(&body), out);
    }

    /// Appends a POST without an id to `out`.
    pub(crate) fn post(&self, path: &str, json: &str, out: &mut Vec<u8>) {
        self.encode(&["POST ", path], None, Body::Json(json), out);
    }

    /// Appends a DELETE without an id to `out`.
    pub(crate) fn delete(&self, path: &str, out: &mut Vec<u8>) {
        self.encode(&["DELETE ", path], None, Body::None, out);
    }

    /// Keeps the receipt and the database id of `response`, if it has them.
    pub(crate) fn note_response(&self, response: &HttpResponse<'_>) {
        if let Some(database) = response.database {
            database.clone_into(&mut self.database());
        }
        if let Some(receipt) = response.receipt {
            let pending = &mut self.state().unacknowledged;
            push_element(&mut pending.receipts, &["\"", receipt, "\""]);
            pending.count += 1;
        }
    }

    /// Drops the pending receipts and the database id, so that the client can move to another server.
    pub(crate) fn forget_server(&self) {
        UNKNOWN_DATABASE.clone_into(&mut self.database());
        self.state().unacknowledged = Unacknowledged::default();
    }

    /// Appends a request with the pending receipts to `out` if it is due, and returns whether it was due.
    pub(crate) fn acknowledge(&self, out: &mut Vec<u8>) -> bool {
        let mut state = self.state();
        let (batch, condition, by_key) = match self.library {
            Library::Python => (PYTHON_RECEIPT_BATCH, r#""version":null"#, ""),
            Library::JavaScript => (
                JAVASCRIPT_RECEIPT_BATCH,
                r#""exists":false"#,
                r#""acknowledged":[],"#,
            ),
        };
        let is_due = state.unacknowledged.count >= batch;
        if is_due {
            let receipts = std::mem::take(&mut state.unacknowledged).receipts;
            let check = format!(r#"{{"key":"{}\u0000",{condition}}}"#, state.key_max);
            let body = format!(r#"{{"checks":[{check}],{by_key}"receipts":[{receipts}]}}"#);
            self.post("/transactions", &body, out);
        }
        is_due
    }

    fn database(&self) -> MutexGuard<'_, String> {
        self.database.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a UUID of version 7 for a write, and records the write's first key.
    fn new_id(&self, first_key: &str) -> String {
        const FIXED_BITS: u128 = (0xf << 76) | (0b11 << 62);
        const VERSION_7: u128 = (7 << 76) | (0b10 << 62);
        let mut state = self.state();
        if *first_key > *state.key_max {
            first_key.clone_into(&mut state.key_max);
        }
        let time = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() << 80;
        TransactionId(time | VERSION_7 | (state.ids.u128(..1 << 80) & !FIXED_BITS)).to_string()
    }

    /// Appends a request with the library's headers. `target` has the parts of its method and path.
    fn encode(&self, target: &[&str], id: Option<&str>, body: Body<'_>, out: &mut Vec<u8>) {
        let mut push = |parts: &[&str]| {
            for part in parts {
                out.extend_from_slice(part.as_bytes());
            }
        };
        let (bytes, is_json) = match body {
            Body::None => (None, false),
            Body::Bytes(bytes) => (Some(bytes), false),
            Body::Json(json) => (Some(json.as_bytes()), true),
        };
        let length = bytes.map(|bytes| bytes.len().to_string());
        push(target);
        match self.library {
            Library::Python => {
                push(&[" HTTP/1.1\r\nHost: 127.0.0.1:8080\r\n"]);
                if is_json {
                    push(&["Content-Type: application/json\r\n"]);
                }
                if let Some(id) = id {
                    push(&["Idempotency-Key: ", id, "\r\n"]);
                }
                if let Some(length) = &length {
                    push(&["Content-Length: ", length, "\r\n"]);
                }
                push(&["Trandb-Database: ", &self.database(), "\r\n"]);
                push(&[&self.authorization, PYTHON_HEADERS, "\r\n"]);
            }
            Library::JavaScript => {
                push(&[" HTTP/1.1\r\nhost: 127.0.0.1:8080\r\n"]);
                if let Some(id) = id {
                    push(&["idempotency-key: ", id, "\r\n"]);
                }
                if is_json {
                    push(&["content-type: application/json\r\n"]);
                }
                push(&["trandb-database: ", &self.database(), "\r\n"]);
                push(&[&self.authorization]);
                if let Some(length) = &length {
                    push(&["content-length: ", length, "\r\n"]);
                }
                push(&["Connection: keep-alive\r\n\r\n"]);
            }
        }
        out.extend_from_slice(bytes.unwrap_or_default());
    }
}

#[derive(Clone, Copy)]
enum Body<'a> {
    None,
    Bytes(&'a [u8]),
    Json(&'a str),
}

/// Appends the `parts` of an element to the elements of a JSON array.
fn push_element(elements: &mut String, parts: &[&str]) {
    if !elements.is_empty() {
        elements.push(',');
    }
    elements.extend(parts.iter().copied());
}

/// Escapes a key for a URL. A slash is the only special character in the benchmarks' keys.
fn escape(key: &str) -> Cow<'_, str> {
    if key.contains('/') {
        key.replace('/', "%2F").into()
    } else {
        key.into()
    }
}
