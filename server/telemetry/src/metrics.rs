//! Counters and histograms of the server. [`gauges`](crate::gauges) adds the others, and renders all.
//!
//! Labels are methods, routes, statuses and error codes, never keys or ids: each combination of labels takes
//! memory forever.
//!
//! Response times cover only requests that had to wait. A single server answers most others within
//! microseconds, of which reading the clock would be a noticeable part.

use std::{borrow::Cow, fmt, time::Duration};

use http::{Method, Response, StatusCode};
use prometheus_client::{
    encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder},
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::{Registry, Unit},
};

/// Upper bounds of the histogram buckets. A key lock times out after a second, a transaction after at most a
/// minute.
pub(crate) const WAIT_BUCKETS_SECONDS: [f64; 14] = [
    0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0,
];

/// The metrics that the server updates while it runs.
#[derive(Debug)]
pub struct Metrics {
    requests: Family<ResponseLabels, Counter>,
    /// The most frequent members of `requests`, cached to avoid a lookup.
    reads: Counter,
    writes: Counter,
    commits: Counter,
    additions: Counter,
    wait_times: Family<RequestLabels, Histogram, fn() -> Histogram>,
    connections: Gauge,
    connections_refused: Counter,
}

/// The labels of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RequestLabels {
    /// The method, or `other`.
    pub method: &'static str,
    /// The template of the path, such as `/keys/{key}`.
    pub route: &'static str,
}

/// The labels of a request and its response.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResponseLabels {
    method: &'static str,
    route: &'static str,
    status: u16,
    error: Option<ErrorCodeLabel>,
}

/// The `code` of an error response, which carries it as an extension.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ErrorCodeLabel(pub Cow<'static, str>);

impl EncodeLabelValue for ErrorCodeLabel {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> fmt::Result {
        self.0.encode(encoder)
    }
}

impl Default for Metrics {
    fn default() -> Self {
        let requests = Family::<ResponseLabels, Counter>::default();
        let succeeded = |request| ResponseLabels::new(request, StatusCode::OK, None);
        Self {
            reads: requests.get_or_create_owned(&succeeded(RequestLabels::GET_KEY)),
            writes: requests.get_or_create_owned(&succeeded(RequestLabels::PUT_KEY)),
            commits: requests.get_or_create_owned(&succeeded(RequestLabels::COMMIT)),
            additions: requests.get_or_create_owned(&succeeded(RequestLabels::ADD)),
            requests,
            wait_times: Family::new_with_constructor(|| Histogram::new(WAIT_BUCKETS_SECONDS)),
            connections: Gauge::default(),
            connections_refused: Counter::default(),
        }
    }
}

impl Metrics {
    /// Counts a response.
    pub fn record_response<B>(&self, request: RequestLabels, response: &Response<B>) {
        match response.status() {
            StatusCode::OK => self.record_success(request),
            status => {
                let labels =
                    ResponseLabels::new(request, status, response.extensions().get().cloned());
                self.requests.get_or_create(&labels).inc();
            }
        }
    }

    /// Counts a response with status 200.
    #[inline]
    pub fn record_success(&self, request: RequestLabels) {
        match request {
            RequestLabels::GET_KEY => self.reads.inc(),
            RequestLabels::PUT_KEY => self.writes.inc(),
            RequestLabels::ADD => self.additions.inc(),
            RequestLabels::COMMIT => self.commits.inc(),
            _ => self
                .requests
                .get_or_create(&ResponseLabels::new(request, StatusCode::OK, None))
                .inc(),
        };
    }

    /// Records the response time of a request that had to wait.
    pub fn record_wait(&self, request: RequestLabels, time: Duration) {
        self.wait_times
            .get_or_create(&request)
            .observe(time.as_secs_f64());
    }

    /// Counts a connection as open until the returned value is dropped.
    pub fn track_connection(&self) -> OpenConnection {
        self.connections.inc();
        OpenConnection(self.connections.clone())
    }

    /// Counts a connection that was rejected at the connection limit.
    pub fn connection_refused(&self) {
        self.connections_refused.inc();
    }

    /// Registers all metrics for rendering.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("requests", "Completed requests", self.requests.clone());
        registry.register_with_unit(
            "request_wait",
            "Time from the head of a request to its response, only for requests that waited for a lock, \
             another node or the rest of a body",
            Unit::Seconds,
            self.wait_times.clone(),
        );
        registry.register(
            "connections",
            "Open client connections",
            self.connections.clone(),
        );
        registry.register(
            "connections_refused",
            "Connections rejected at the connection limit",
            self.connections_refused.clone(),
        );
    }
}

/// An open connection.
#[derive(Debug)]
pub struct OpenConnection(Gauge);

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl RequestLabels {
    /// GET of a key.
    pub const GET_KEY: Self = Self {
        method: "GET",
        route: "/keys/{key}",
    };
    /// PUT of a key.
    pub const PUT_KEY: Self = Self {
        method: "PUT",
        route: "/keys/{key}",
    };
    /// Addition to a key.
    pub const ADD: Self = Self {
        method: "POST",
        route: "/keys/{key}/add",
    };
    /// Commit of a transaction.
    pub const COMMIT: Self = Self {
        method: "POST",
        route: "/transactions",
    };

    /// Returns the labels of a request for `route`.
    pub fn new(method: &Method, route: &'static str) -> Self {
        const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "DELETE", "POST"];
        let known = METHODS.into_iter().find(|known| *known == method.as_str());
        Self {
            method: known.unwrap_or("other"),
            route,
        }
    }
}

impl ResponseLabels {
    fn new(request: RequestLabels, status: StatusCode, error: Option<ErrorCodeLabel>) -> Self {
        let RequestLabels { method, route } = request;
        Self {
            method,
            route,
            status: status.as_u16(),
            error,
        }
    }
}
