//! Sends requests as JSON to random nodes, repeats them under their ids, and records the responses.

use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use futures_util::future::join_all;
use http::{Request, StatusCode, header::CONTENT_TYPE};
use serde_json::{Value as Json, json};
use tokio::time::{sleep, timeout};
use trandb_client::{Client, Endpoint, Outcome, Put, Transport as _};

use super::{LossyTransport, Record, TRANSACTION_TIMEOUT, Timeline, persistently};
use crate::faults::network::Backend;

/// The tries after which a transaction is aborted, unless it is committed.
const TRIES_MAX: usize = 4;

/// A crashed coordinator never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct Connection<'a, D> {
    /// Creates ids, and sends plain writes and aborts.
    pub(super) client: Client,
    pub(super) transport: LossyTransport<D>,
    pub(super) endpoints: &'a [String],
    pub(super) rng: Rng,
    pub(super) timeline: &'a Timeline,
    pub(super) history: Vec<Record>,
}

impl<D: Backend> Connection<'_, D> {
    /// Reads a page by `GET /values`. The fields of `read` become the query.
    pub(super) async fn get_page(&mut self, read: &Json) -> Option<Json> {
        let fields = read.as_object().into_iter().flatten();
        let query: Vec<_> = fields
            .map(|(name, value)| format!("{name}={value}").replace('"', ""))
            .collect();
        let request = Request::get(format!("/values?{}", query.join("&"))).body(Bytes::new());
        let mut record = Record::new(json!({"reads": [read]}), self.timeline.now());
        self.send(&request.expect("a legal request"), 1, &mut record)
            .await;
        let page = record.commits.pop();
        record
            .commits
            .extend(page.iter().map(|page| json!({"reads": [page]})));
        self.history.push(record);
        page
    }

    /// Writes a key by `PUT`. `write` is the equivalent row of a transaction.
    pub(super) async fn put(&mut self, write: Json) {
        let text = |name: &str| write[name].as_str().expect("a put").to_owned();
        let ttl = write["ttl"].as_u64().map(Duration::from_secs);
        let put = self.client.put(text("key"), text("text"));
        let mut record = Record::new(json!({"writes": [write]}), self.timeline.now());
        let result = ttl.into_iter().fold(put, Put::ttl).await;
        if !matches!(&result, Err(error) if error.outcome() == Outcome::Unknown) {
            record.completed = Some(self.timeline.now());
        }
        record.commits.extend(result.map(|_| json!({})));
        self.history.push(record);
    }

    /// Sends a transaction once, without an id.
    pub(super) async fn commit_without_id(&mut self, body: Json) {
        let mut record = Record::new(body, self.timeline.now());
        self.send(&post(&record.request), 1, &mut record).await;
        self.history.push(record);
    }

    /// Sends a transaction under an id until its outcome is known, and sometimes once more. Returns whether it was
    /// committed.
    pub(super) async fn commit(&mut self, mut body: Json) -> bool {
        let id = self.client.new_id();
        body["id"] = json!(id);
        let request = post(&body);
        let mut record = Record::new(body, self.timeline.now());
        for tries in 1.. {
            let copies = if self.rng.u8(..8) == 0 { 2 } else { 1 };
            self.send(&request, copies, &mut record).await;
            if record.completed.is_some() {
                break;
            }
            if tries == TRIES_MAX {
                // The next copy gets the outcome: the commit with its results, or a conflict.
                persistently(|| self.client.abort_transaction(id)).await;
            }
            sleep(Duration::from_millis(self.rng.u64(..200))).await;
        }
        if self.rng.u8(..4) == 0 {
            sleep(Duration::from_millis(self.rng.u64(..300))).await;
            self.send(&request, 1, &mut record).await;
        }
        let is_committed = !record.commits.is_empty();
        self.history.push(record);
        is_committed
    }

    /// Sends `copies` of a request at once, and records their responses.
    async fn send(&mut self, request: &Request<Bytes>, copies: usize, record: &mut Record) {
        let (transport, endpoints, rng) = (&self.transport, self.endpoints, &mut self.rng);
        let exchanges = (0..copies).map(|_| {
            let endpoint = &endpoints[rng.usize(..endpoints.len())];
            let endpoint: Endpoint = endpoint.parse().expect("a legal endpoint");
            let delay = Duration::from_millis(rng.u64(..3));
            async move {
                sleep(delay).await;
                let response = transport.send(&endpoint, request.clone());
                timeout(RESPONSE_TIMEOUT, response).await.ok()?.ok()
            }
        });
        let is_repeat = record.completed.is_some();
        for response in join_all(exchanges).await.into_iter().flatten() {
            let body: Json = serde_json::from_slice(response.body()).expect("JSON");
            match response.status() {
                StatusCode::OK => record.commits.push(body),
                // A repeat names the checks that fail at its own time, which is after the record's interval.
                StatusCode::CONFLICT if is_repeat => record.conflicts.push(json!({ "failed": [] })),
                StatusCode::CONFLICT => record.conflicts.push(body),
                StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => {
                    // Another copy with the same id may still commit.
                    if record.request["id"].is_string() || body["outcome"] != "not_committed" {
                        continue;
                    }
                }
                _ => record.unexpected = Some(body),
            }
            record.completed.get_or_insert_with(|| self.timeline.now());
        }
    }
}

fn post(body: &Json) -> Request<Bytes> {
    let mut body = body.clone();
    body["timeout_ms"] = json!(TRANSACTION_TIMEOUT.as_millis());
    Request::post("/transactions")
        .header(CONTENT_TYPE, "application/json")
        .body(body.to_string().into())
        .expect("a legal request")
}
