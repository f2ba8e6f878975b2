//! The interface between connections and handlers.

use std::{
    future::ready,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use http::{HeaderValue, Response, request};
use tokio::time::Instant;
use trandb_common::{Key, Mutation, Problem, TransactionId};
use trandb_database::{Database, Shards, ValueWithTtl, ceiling::Measure};
use trandb_engine::Reply;
use trandb_security::{AccessControl, Principal};
use trandb_telemetry::{
    metrics::{Metrics, RequestLabels},
    traces::Telemetry,
};

use crate::{
    RequestBody, ResponseBody,
    commit_request::CommitHead,
    headers,
    in_flight::{InFlightBytes, Permit},
    rejection::Rejection,
};

/// A cheaply cloned handle to the handlers and their state.
///
/// A connection passes each request to [`handle_parts`](Self::handle_parts). Only its fast path uses the
/// database itself, for simple requests for one key.
pub trait Service: Clone + Send + Sync + Unpin + 'static {
    /// The shards of the database.
    type Shards: Shards;

    /// Handles one request.
    fn handle_parts<B: RequestBody>(
        &self,
        head: request::Parts,
        body: B,
        arrival: Arrival,
    ) -> ResponseFuture;

    /// Returns the response to a GET of `key` without preconditions.
    fn read_response(&self, key: &Key, found: Option<ValueWithTtl>) -> Response<ResponseBody>;

    /// Carries out an authorized write of one key that has an id, and neither preconditions nor a session.
    fn write_with_id(
        &self,
        id: TransactionId,
        write: Mutation,
    ) -> impl Future<Output = Result<Reply, Rejection>> + Send;

    /// Returns the handler of a transaction whose whole `body` has arrived. Returns `None` and does nothing if the
    /// body is invalid or forbidden, or if it changes a claim.
    fn begin_commit(
        &self,
        head: CommitHead,
        body: &[u8],
        permit: Permit,
        principal: &Principal,
    ) -> Option<HandlerFuture>;

    /// Returns whether `path` is served on connections above the connection limit.
    fn is_health_path(path: &str) -> bool;

    /// Enters a later phase. An earlier one is ignored.
    fn enter(&self, phase: Phase);

    /// Returns whether the shutdown has begun. Each response then closes its connection.
    fn is_stopping(&self) -> bool;

    /// Returns whether memory is so short that each response closes its connection.
    fn is_overfull(&self) -> bool {
        let ceiling = self.in_flight().ceiling();
        ceiling.calls_for(Measure::CLOSE_CONNECTIONS)
    }

    /// Returns whether new requests for data are rejected.
    fn refuses_data(&self) -> bool;

    /// The database.
    fn database(&self) -> &Database<Self::Shards>;

    /// The bytes of bodies in flight.
    fn in_flight(&self) -> &Arc<InFlightBytes>;

    /// The counters of requests and connections.
    fn metrics(&self) -> &Metrics;

    /// The certificates, the tokens and the audit log.
    fn access(&self) -> &AccessControl;

    /// The consumers of spans.
    fn telemetry(&self) -> &Telemetry;
}

/// Phase of a server's lifetime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Phase {
    /// Ready for requests.
    Serving = 0,
    /// Not ready, but still serving, so that load balancers can react.
    LameDuck = 1,
    /// Requests in flight finish, and new ones are rejected.
    Draining = 2,
}

/// The facts about a request that only its connection has.
#[derive(Debug, Default)]
pub struct Arrival {
    /// The address of the client, if the connection has one.
    pub client: Option<SocketAddr>,
    /// The error of the connection's own checks.
    pub refusal: Option<Box<Problem>>,
}

/// The boxed future of a handler.
///
/// It captures the parsed request instead of the whole head. Nested futures that each reserve space for
/// their arguments would exceed 1 KiB for a PUT, and an allocation of that size costs ten times as much as a
/// smaller one.
pub type HandlerFuture =
    Pin<Box<dyn Future<Output = Result<Response<ResponseBody>, Rejection>> + Send>>;

/// Returns a handler that fails at once.
pub fn rejected(rejection: Rejection) -> HandlerFuture {
    Box::pin(ready(Err(rejection)))
}

/// The future of a response. It counts the response in the metrics.
#[must_use = "the request is handled only if this is polled"]
pub struct ResponseFuture {
    handler: HandlerFuture,
    /// Whether the request has passed access control, on a route that is not public.
    pub(crate) is_admitted: bool,
    request_id: Option<Box<HeaderValue>>,
    metrics: Arc<Metrics>,
    labels: RequestLabels,
    /// Time of the first poll that was pending.
    waiting_since: Option<Instant>,
}

impl ResponseFuture {
    /// Wraps the handler of a request. The response repeats `request_id`.
    #[inline]
    pub fn new(
        handler: HandlerFuture,
        is_admitted: bool,
        request_id: Option<Box<HeaderValue>>,
        metrics: Arc<Metrics>,
        labels: RequestLabels,
    ) -> Self {
        Self {
            handler,
            is_admitted,
            request_id,
            metrics,
            labels,
            waiting_since: None,
        }
    }
}

impl Future for ResponseFuture {
    type Output = Response<ResponseBody>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Poll::Ready(result) = self.handler.as_mut().poll(cx) else {
            self.waiting_since.get_or_insert_with(Instant::now);
            return Poll::Pending;
        };
        let mut response = result.unwrap_or_else(Rejection::into_response);
        headers::return_request_id(self.request_id.take(), response.headers_mut());
        self.metrics.record_response(self.labels, &response);
        if let Some(since) = self.waiting_since {
            self.metrics.record_wait(self.labels, since.elapsed());
        }
        Poll::Ready(response)
    }
}
