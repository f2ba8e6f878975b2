//! Plain HTTP requests to random nodes, some of which are lost.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use fastrand::Rng;
use http::{Request, Response, header::CONTENT_TYPE};
use serde_json::Value as Json;
use tokio::time::{sleep, timeout};
use trandb_client::{BodyStream, Endpoint, Transport as _};

use super::transport::LossyTransport;
use crate::{counts::Tally, faults::network::Backend};

/// The share of requests, responses and chunks that are lost, in percent.
const LOSS_PERCENT: u8 = 4;

/// A crashed coordinator never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// Sends each request once.
pub(super) struct Exchange<D> {
    transport: LossyTransport<D>,
    endpoints: Vec<Endpoint>,
}

impl<D: Backend> Exchange<D> {
    pub(super) fn new(backend: &Arc<D>, endpoints: &[String], rng: Rng, tally: &Tally) -> Self {
        let parse = |endpoint: &String| endpoint.parse().expect("a legal endpoint");
        Self {
            transport: LossyTransport::new(Arc::clone(backend), rng, LOSS_PERCENT, tally.clone()),
            endpoints: endpoints.iter().map(parse).collect(),
        }
    }

    /// Returns the response, unless it or the request is lost.
    pub(super) async fn send(&self, request: Request<Bytes>) -> Option<Response<Bytes>> {
        let response = self.transport.send(self.travel().await, request);
        timeout(RESPONSE_TIMEOUT, response).await.ok()?.ok()
    }

    /// Like [`send`](Self::send), for a stream.
    pub(super) async fn open(&self, request: Request<Bytes>) -> Option<Response<BodyStream>> {
        let response = self.transport.open(self.travel().await, request);
        timeout(RESPONSE_TIMEOUT, response).await.ok()?.ok()
    }

    /// Draws a node, and waits for the latency of the way there.
    async fn travel(&self) -> &Endpoint {
        let mut rng = self.transport.fork_rng();
        sleep(Duration::from_millis(rng.u64(..3))).await;
        &self.endpoints[rng.usize(..self.endpoints.len())]
    }
}

/// Creates a request. A `body` of null stands for none.
pub(super) fn request(method: &str, target: &str, body: &Json) -> Request<Bytes> {
    let request = Request::builder().method(method).uri(target);
    let request = if body.is_null() {
        request.body(Bytes::new())
    } else {
        let request = request.header(CONTENT_TYPE, "application/json");
        request.body(body.to_string().into())
    };
    request.expect("a legal request")
}

/// The body of a response, or null if it is no JSON.
pub(super) fn json_of(response: &Response<Bytes>) -> Json {
    serde_json::from_slice(response.body()).unwrap_or_default()
}

/// The elements of a list, which may be missing.
pub(super) fn rows(list: &Json) -> &[Json] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The text of a field, which may be missing.
pub(super) fn text(field: &Json) -> &str {
    field.as_str().unwrap_or_default()
}
