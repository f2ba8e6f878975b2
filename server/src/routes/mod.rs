//! The routes and their handlers: [`App`], the whole service without sockets.
//!
//! `table.rs` has the table of routes, and axum's router serves them. Only `/keys/{key}` and commits bypass the
//! router, which would cost a tenth of the throughput of small reads.
//!
//! Every error response is an `application/problem+json`, including those of the framework. Only input that
//! is not HTTP gets a bare 400 or 431 from hyper, which then closes the connection.

mod activity;
mod admin;
mod backup;
mod charges;
mod claims;
mod database_id;
mod diagnostics;
mod event_source;
mod faults;
mod follower;
mod keys;
mod layers;
mod listing;
mod many_keys;
mod metrics;
mod ops;
mod page;
mod range_deletion;
mod readiness;
mod reset;
mod sessions;
mod slow;
mod snapshots;
mod table;
#[cfg(test)]
mod tests;
mod transactions;
mod updates;
mod watch;
mod watch_tickets;

use std::{
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU8, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    Extension,
    extract::{FromRequestParts, State, rejection::ExtensionRejection},
};
use http::{Method, Request, Response, header::CONTENT_LENGTH, request};
use serde::de::DeserializeOwned;
use trandb_common::{ErrorCode, Key, Mutation, SnapshotId, TransactionId, Value, wire::Limits};
use trandb_database::{Database, ReadSet, Shards, ValueWithTtl, shards::MaybeBoxed};
use trandb_engine::Reply;
use trandb_http::{
    Arrival, HandlerFuture, Service,
    commit_request::{CommitHead, parse_body},
    headers,
    in_flight::{InFlightBytes, Permit},
    json, key_segment, rejected,
    rejection::Rejection,
    reports::Reports,
    single_write::{self, WriteOptions},
    upload::{self, IncomingBody},
};
pub use trandb_http::{BoxError, Phase, RequestBody, ResponseBody, ResponseFuture};
use trandb_local::LocalShards;
use trandb_security::{AccessControl, Principal, Tarpit};
use trandb_telemetry::{
    activity::ActivityRecorder,
    metrics::{Metrics, RequestLabels},
    monitoring::ProcessInfo,
    traces::Telemetry,
};

pub use self::layers::Layers;

/// Another name of [`ResponseBody`].
#[deprecated = "use `ResponseBody`"]
pub type Body = ResponseBody;

/// The shards of a single server or of a cluster. One type for both lets the routes be compiled once.
pub type ServerShards = MaybeBoxed<LocalShards>;

/// Settings of the service.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The response of `/limits`.
    pub limits: Limits,
    /// Longest time without progress in receiving a body.
    pub body_timeout: Duration,
}

/// A cheaply cloned handle to the service.
#[derive(Debug)]
pub struct App<S> {
    inner: Arc<Inner<S>>,
    router: axum::Router,
}

/// The state that handlers share.
#[derive(Debug)]
struct Inner<S> {
    database: Database<S>,
    in_flight: Arc<InFlightBytes>,
    reports: Reports,
    metrics: Arc<Metrics>,
    activity: ActivityRecorder,
    process: OnceLock<ProcessInfo>,
    /// With `--backup-follow`: the time up to which this process has saved all changes, in milliseconds since 1970.
    followed_until: OnceLock<AtomicU64>,
    settings: Settings,
    phase: AtomicU8,
    layers: Layers,
    tarpit: Tarpit,
}

/// The argument of a handler: the shared state, the client, and the head of its request.
struct Call<S> {
    inner: Arc<Inner<S>>,
    principal: Principal,
    head: request::Parts,
}

impl<S: Shards> FromRequestParts<Arc<Inner<S>>> for Call<S> {
    type Rejection = ExtensionRejection;

    async fn from_request_parts(
        head: &mut request::Parts,
        inner: &Arc<Inner<S>>,
    ) -> Result<Self, Self::Rejection> {
        let Extension(principal) = Extension::<Principal>::from_request_parts(head, inner).await?;
        Ok(Self {
            inner: Arc::clone(inner),
            principal,
            head: head.clone(),
        })
    }
}

impl<S> Call<S> {
    /// Returns the query. Refuses a request with a condition, since only a single key has a version.
    fn query(&self) -> Result<&str, Rejection> {
        headers::reject_conditions(&self.head.method, &self.head.headers)?;
        Ok(self.head.uri.query().unwrap_or_default())
    }

    /// Returns the `reads` that must not be [loading](Database::check_loaded). A snapshot was checked when it was opened.
    fn gated<'a>(&self, reads: ReadSet<'a>, snapshot: Option<SnapshotId>) -> Option<ReadSet<'a>> {
        (snapshot.is_none() && !headers::accepts_partial(&self.head.headers)).then_some(reads)
    }

    /// Reads the options of a request from its body, which is JSON whatever its media type. `example` shows some.
    async fn read_options<T: Default + DeserializeOwned>(
        &self,
        mut body: axum::body::Body,
        example: &str,
    ) -> Result<T, Rejection> {
        let head = &self.head;
        headers::reject_conditions(&head.method, &head.headers)?;
        if head.uri.query().is_some() || head.headers.contains_key(headers::TTL) {
            let detail = format!("This request takes its options in the body, such as {example}.");
            return Err(Rejection::new(ErrorCode::InvalidQuery, detail));
        }
        let (bytes, _permit) = self.inner.read_small(&mut body).await?;
        json::options(&bytes, example)
    }
}

/// Marks a request of this process itself. No request from a socket can have this extension.
#[derive(Debug, Clone, Copy)]
struct OwnRequest;

impl<S> Clone for App<S> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            router: self.router.clone(),
        }
    }
}

impl<S: Shards> App<S> {
    /// Creates the service over `database`, without tokens or telemetry.
    pub fn new(database: Database<S>, settings: Settings) -> Self {
        Self::with_layers(database, settings, Layers::default())
    }

    /// Creates the service over `database`.
    pub fn with_layers(database: Database<S>, settings: Settings, layers: Layers) -> Self {
        let in_flight = InFlightBytes::under(
            database.shards().ceiling(),
            settings.limits.in_flight_bytes_max,
        );
        let phase = AtomicU8::new(Phase::Serving as u8);
        let inner = Arc::new(Inner {
            database,
            reports: Reports::under(in_flight.ceiling()),
            in_flight,
            metrics: Arc::default(),
            activity: ActivityRecorder::default(),
            process: OnceLock::new(),
            followed_until: OnceLock::new(),
            settings,
            phase,
            layers,
            tarpit: Tarpit::default(),
        });
        let router = table::router(Arc::clone(&inner));
        Self { inner, router }
    }

    /// The underlying database.
    pub fn database(&self) -> &Database<S> {
        &self.inner.database
    }

    /// The bytes of bodies in flight.
    pub fn in_flight(&self) -> &Arc<InFlightBytes> {
        &self.inner.in_flight
    }

    /// Enters a later phase. An earlier one is ignored.
    pub fn enter(&self, phase: Phase) {
        self.inner.phase.fetch_max(phase as u8, Ordering::Relaxed);
        if phase == Phase::Draining {
            self.inner.database.watches().close();
        }
    }

    /// Handles one request.
    pub fn handle<B: RequestBody>(&self, request: Request<B>) -> ResponseFuture {
        let (head, body) = request.into_parts();
        self.handle_parts(head, body, Arrival::default())
    }

    /// Handles an admitted request.
    #[inline]
    fn dispatch<B: RequestBody>(
        &self,
        head: request::Parts,
        body: IncomingBody<B>,
        principal: Principal,
    ) -> HandlerFuture {
        let Some(segment) = key_segment(head.uri.path()) else {
            return self.route(head, axum::body::Body::new(body), principal);
        };
        if self.refuses_data() {
            return rejected(self.inner.refusal());
        }
        keys::handle(Arc::clone(&self.inner), segment, &head, body, &principal)
            .unwrap_or_else(rejected)
    }

    /// Passes a request to the router.
    fn route(
        &self,
        mut head: request::Parts,
        body: axum::body::Body,
        principal: Principal,
    ) -> HandlerFuture {
        if let Some(refusal) = table::refusal(&self.inner, &head) {
            return rejected(refusal);
        }
        // The router would be a large part of the cost of a small transaction.
        if head.method == Method::POST && head.uri.path() == RequestLabels::COMMIT.route {
            let (inner, request) = (Arc::clone(&self.inner), Request::from_parts(head, body));
            return Box::pin(transactions::commit(
                State(inner),
                Extension(principal),
                request,
            ));
        }
        let has_body = head.method != Method::HEAD;
        let reports = self.inner.reports.for_path(head.uri.path());
        head.extensions.insert(principal);
        let request = Request::from_parts(head, body);
        let response = tower_service::Service::call(&mut self.router.clone(), request);
        Box::pin(async move {
            let Ok(mut response) = response.await;
            if let Some(reports) = reports {
                response = Box::pin(reports.admit(response)).await?;
            }
            if has_body {
                // The connection adds it as the last header, as the fast path does.
                response.headers_mut().remove(CONTENT_LENGTH);
            }
            Ok(response.map(ResponseBody::from))
        })
    }
}

impl<S: Shards> Service for App<S> {
    type Shards = S;

    fn handle_parts<B: RequestBody>(
        &self,
        head: request::Parts,
        body: B,
        arrival: Arrival,
    ) -> ResponseFuture {
        let request_id = headers::request_id(&head.headers);
        let labels = RequestLabels::new(&head.method, table::path_template(head.uri.path()));
        let body = IncomingBody::new(body, headers::expects_continue(&head.headers));
        let (handler, is_admitted) = self.layered_handler(head, body, labels, arrival);
        let metrics = Arc::clone(&self.inner.metrics);
        ResponseFuture::new(handler, is_admitted, request_id, metrics, labels)
    }

    fn read_response(&self, key: &Key, found: Option<ValueWithTtl>) -> Response<ResponseBody> {
        let preconditions = headers::Preconditions::default();
        keys::read_response(&self.inner, key, found, &preconditions, false)
            .unwrap_or_else(Rejection::into_response)
    }

    fn write_with_id(
        &self,
        id: TransactionId,
        write: Mutation,
    ) -> impl Future<Output = Result<Reply, Rejection>> + Send {
        let options = WriteOptions {
            id: Some(id),
            ..WriteOptions::default()
        };
        single_write::transact(
            &self.inner.database,
            options,
            headers::Preconditions::default(),
            write,
        )
    }

    fn begin_commit(
        &self,
        head: CommitHead,
        body: &[u8],
        permit: Permit,
        principal: &Principal,
    ) -> Option<HandlerFuture> {
        if body.len() as u64 > self.inner.settings.limits.transaction_body_bytes_max {
            return None;
        }
        let parsed = parse_body(head, body).ok()?;
        // Only the layers write the audit log.
        if transactions::claim_change(&parsed.0).is_some() {
            return None;
        }
        transactions::begin(Arc::clone(&self.inner), head, parsed, permit, principal).ok()
    }

    fn is_health_path(path: &str) -> bool {
        table::is_health_path(path)
    }

    fn enter(&self, phase: Phase) {
        Self::enter(self, phase);
    }

    fn is_stopping(&self) -> bool {
        self.inner.has_reached(Phase::LameDuck)
    }

    fn refuses_data(&self) -> bool {
        self.inner.refuses_data()
    }

    fn database(&self) -> &Database<S> {
        &self.inner.database
    }

    fn in_flight(&self) -> &Arc<InFlightBytes> {
        &self.inner.in_flight
    }

    fn metrics(&self) -> &Metrics {
        &self.inner.metrics
    }

    fn access(&self) -> &AccessControl {
        &self.inner.layers.access
    }

    fn telemetry(&self) -> &Telemetry {
        &self.inner.layers.telemetry
    }
}

impl<S> Inner<S> {
    /// Reads a body of at most the size of a value, within the limits on time and on the bytes in flight.
    fn read_value(
        &self,
        body: &mut impl RequestBody,
    ) -> impl Future<Output = Result<(Value, Permit), Rejection>> {
        upload::read_value(body, &self.in_flight, self.settings.body_timeout)
    }

    /// The same for a body with options or with one integer.
    async fn read_small(
        &self,
        body: &mut impl RequestBody,
    ) -> Result<(Vec<u8>, Permit), Rejection> {
        upload::read_small(body, &self.in_flight, self.settings.body_timeout).await
    }

    fn has_reached(&self, phase: Phase) -> bool {
        self.phase.load(Ordering::Relaxed) >= phase as u8
    }
}

impl<S: Shards> Inner<S> {
    /// Whether the server is shutting down, or is a node that has left its cluster.
    fn refuses_data(&self) -> bool {
        self.has_reached(Phase::Draining) || self.database.is_evicted()
    }

    /// The rejection of a server that [refuses data](Self::refuses_data).
    fn refusal(&self) -> Rejection {
        if self.has_reached(Phase::Draining) {
            draining()
        } else {
            evicted()
        }
    }
}

fn draining() -> Rejection {
    Rejection::new(
        ErrorCode::NotReady,
        "The server is shutting down and accepts no new requests. Send this one to another node, or retry \
         after the restart.",
    )
}

fn evicted() -> Rejection {
    Rejection::new(
        ErrorCode::NotReady,
        "This node was removed from its cluster, or another one has replaced it. Send the request to a member.",
    )
}

/// The service as a tower service, for tests and clients in the same process.
impl<S: Shards, B: RequestBody> tower_service::Service<Request<B>> for App<S> {
    type Response = Response<ResponseBody>;
    type Error = !;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, !>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let app = self.clone();
        Box::pin(async move { Ok(app.handle(request).await) })
    }
}
