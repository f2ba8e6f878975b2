//! A transport that responds by a script and records the requests.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Request, Response, StatusCode, header};
use tokio::time::{Instant, sleep};
use trandb_client::{
    BodyStream, Client, ClientBuilder, Endpoint, Problem, Transport, TransportError, Version,
};
use trandb_common::{ErrorCode, PROBLEM_CONTENT_TYPE};

/// The result of one request.
pub(crate) enum Step {
    Response(Response<Bytes>),
    /// A response after a delay.
    DelayedResponse(Duration, Response<Bytes>),
    NotSent,
    MaybeSent,
    ResponseTooLarge,
    /// No response, ever.
    NoResponse,
}

/// A recorded request.
#[derive(Debug, Clone)]
pub(crate) struct Sent {
    /// The time since the script was created, by the runtime's clock.
    pub(crate) at: Duration,
    pub(crate) endpoint: String,
    pub(crate) request: Request<Bytes>,
}

#[derive(Clone)]
pub(crate) struct Script(Arc<Inner>);

struct Inner {
    begun: Instant,
    steps: Mutex<VecDeque<Step>>,
    sent: Mutex<Vec<Sent>>,
    in_flight: AtomicUsize,
    ignores_transactions: bool,
}

impl Script {
    /// Creates a script with one step per request, in order. An unexpected request fails the test.
    pub(crate) fn new(steps: impl IntoIterator<Item = Step>) -> Self {
        Self::with(steps, false)
    }

    /// Like [`new`](Self::new), but the acknowledgements in the background take no step, and are not recorded.
    pub(crate) fn of_locks(steps: impl IntoIterator<Item = Step>) -> Self {
        Self::with(steps, true)
    }

    fn with(steps: impl IntoIterator<Item = Step>, ignores_transactions: bool) -> Self {
        Self(Arc::new(Inner {
            ignores_transactions,
            begun: Instant::now(),
            steps: Mutex::new(steps.into_iter().collect()),
            sent: Mutex::default(),
            in_flight: AtomicUsize::new(0),
        }))
    }

    pub(crate) fn extend(&self, steps: impl IntoIterator<Item = Step>) {
        self.0.steps.lock().expect("lock").extend(steps);
    }

    pub(crate) fn client(&self) -> Client {
        self.configure(|builder| builder.endpoint("http://a"))
    }

    pub(crate) fn configure(
        &self,
        settings: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Client {
        // Otherwise a read of the database's id would precede the first write.
        let builder = Client::builder().database("any");
        settings(builder.transport(self.clone()).jitter_seed(1))
            .build()
            .expect("client")
    }

    pub(crate) fn sent(&self) -> Vec<Sent> {
        self.0.sent.lock().expect("lock").clone()
    }

    /// Returns the endpoints in the order of the attempts, as the last letters of their names.
    pub(crate) fn order(&self) -> String {
        self.sent()
            .iter()
            .filter_map(|sent| sent.endpoint.chars().last())
            .collect()
    }

    /// Returns the delays between the requests.
    pub(crate) fn waits(&self) -> Vec<Duration> {
        self.sent()
            .windows(2)
            .map(|pair| pair[1].at.saturating_sub(pair[0].at))
            .collect()
    }

    /// Returns the number of requests that have neither ended nor been dropped.
    pub(crate) fn in_flight(&self) -> usize {
        self.0.in_flight.load(Ordering::SeqCst)
    }

    pub(crate) fn steps_left(&self) -> usize {
        self.0.steps.lock().expect("lock").len()
    }
}

impl Transport for Script {
    async fn send(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, TransportError> {
        if self.0.ignores_transactions && request.uri() == "/transactions" {
            return Ok(problem_response(&Problem::new(
                ErrorCode::Conflict,
                "ignored",
            )));
        }
        let _guard = InFlightGuard::new(&self.0.in_flight);
        self.0.sent.lock().expect("lock").push(Sent {
            at: self.0.begun.elapsed(),
            endpoint: endpoint.to_string(),
            request,
        });
        let step = self.0.steps.lock().expect("lock").pop_front();
        match step.expect("a request that the script does not foresee") {
            Step::Response(answer) => Ok(answer),
            Step::DelayedResponse(after, answer) => {
                sleep(after).await;
                Ok(answer)
            }
            Step::NotSent => Err(TransportError::not_sent("scripted refusal")),
            Step::MaybeSent => Err(TransportError::maybe_sent("scripted reset")),
            Step::ResponseTooLarge => Err(TransportError::answer_too_large()),
            Step::NoResponse => std::future::pending().await,
        }
    }

    /// After its body a stream stays silent, unless the response has `connection: close`.
    async fn open(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<BodyStream>, TransportError> {
        let response = self.send(endpoint, request).await?;
        let ends = !response.status().is_success() || response.headers().contains_key("connection");
        let silence = stream::pending().take(usize::from(!ends));
        Ok(response.map(|body| stream::iter([Ok(body)]).chain(silence).boxed()))
    }
}

struct InFlightGuard<'a>(&'a AtomicUsize);

impl<'a> InFlightGuard<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(count)
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

pub(crate) fn version(text: &str) -> Version {
    text.parse().expect("version")
}

/// A response with headers in the form `name: value`.
pub(crate) fn respond(status: u16, headers: &[&str], body: impl Into<Bytes>) -> Step {
    Step::Response(response(status, headers, body))
}

pub(crate) fn response(status: u16, headers: &[&str], body: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    *response.status_mut() = StatusCode::from_u16(status).expect("status");
    for header in headers {
        let (name, value) = header.split_once(": ").expect("name: value");
        let name: header::HeaderName = name.parse().expect("name");
        response
            .headers_mut()
            .append(name, value.parse().expect("value"));
    }
    response
}

/// The response to a GET of a key with the value `value`.
pub(crate) fn found() -> Step {
    respond(200, &["etag: \"e1-1\""], "value")
}

/// The response to a successful PUT.
pub(crate) fn written() -> Step {
    respond(200, &["etag: \"e1-2\""], "")
}

/// An error response from TranDB.
pub(crate) fn problem(code: ErrorCode) -> Step {
    respond_problem(&Problem::new(code, "scripted"))
}

/// Like [`problem`], after a delay.
pub(crate) fn delayed_problem(after: Duration, code: ErrorCode) -> Step {
    Step::DelayedResponse(after, problem_response(&Problem::new(code, "scripted")))
}

pub(crate) fn respond_problem(problem: &Problem) -> Step {
    Step::Response(problem_response(problem))
}

pub(crate) fn problem_response(problem: &Problem) -> Response<Bytes> {
    let body = serde_json::to_vec(problem).expect("JSON");
    let content_type = format!("content-type: {PROBLEM_CONTENT_TYPE}");
    response(problem.status, &[&content_type], body)
}

/// An error response from a proxy.
pub(crate) fn proxy_error(status: u16) -> Step {
    respond(
        status,
        &["content-type: text/html"],
        "<html><body>Sorry.</body></html>",
    )
}

const EVENT_STREAM: &str = "content-type: text/event-stream; charset=utf-8";

pub(crate) fn ready(id: &str) -> String {
    format!("retry: 1000\nevent: ready\ndata: {{}}\nid: {id}\n\n")
}

pub(crate) fn heartbeat(id: &str) -> String {
    format!("event: heartbeat\ndata: {{}}\nid: {id}\n\n")
}

/// The deletion of the key `id`.
pub(crate) fn change(id: &str) -> String {
    format!("data: {{\"changes\":[{{\"op\":\"delete\",\"key\":\"{id}\"}}]}}\nid: {id}\n\n")
}

/// A stream that ends after `text`.
pub(crate) fn closing(text: String) -> Step {
    respond(200, &[EVENT_STREAM, "connection: close"], text)
}

/// A stream that stays silent after `text`.
pub(crate) fn silent_after(text: String) -> Step {
    respond(200, &[EVENT_STREAM], text)
}
