//! TCP connections: accepting, limits, timeouts and graceful shutdown.
//!
//! Timeouts for request heads, request bodies and response progress, and a limit on the number of
//! connections, bound what a slow client can occupy. Nagle's algorithm is off (`TCP_NODELAY`).

mod acceptor;
mod coalesce;
mod fast_path;
mod handshake;
mod header_timeout;
mod http2;
mod open_files;
mod overflow;
mod request_filter;
mod shedding;
mod shutdown;
mod state;
mod unadmitted;

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};

use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Version, header::CONNECTION};
use hyper::{body::Incoming, server::conn::http1};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _},
    net::TcpListener,
    sync::watch,
    time::{sleep, timeout},
};
use tokio_io_timeout::TimeoutWriter;
use tracing::info;

use self::{
    acceptor::Acceptor,
    coalesce::Coalesce,
    fast_path::{Bypass, FastPathStream},
    header_timeout::HeaderTimeout,
    request_filter::RequestFilter,
    shutdown::ShutdownSignal,
    state::{ConnectionState, TrackedBody},
};
pub use self::{open_files::clamp_connections, shedding::FEW_CONNECTIONS};
use crate::{
    Arrival, Phase, ResponseBody, ResponseFuture, ResponseLost, Service, rejection::ends_connection,
};

/// During shutdown an idle connection stays open this long for one last request, whose response carries
/// `Connection: close`. If it were closed at once, a client that is just sending a write could not tell
/// whether the write happened.
pub const LAST_REQUEST_TIMEOUT: Duration = Duration::from_millis(250);

/// Size limit of hyper's read buffer, in bytes. It bounds the head of a request.
const READ_BUFFER_BYTES_MAX: usize = 64 * 1024;

/// Connection settings.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Connections above this number get responses to health requests only.
    pub connections_max: usize,
    /// Host names that requests may use, beside addresses and names without a dot. `*` allows any name.
    pub allowed_hosts: Vec<String>,
    /// Timeout for the head of a request, and the longest time a connection may be idle.
    pub header_timeout: Duration,
    /// Longest time without progress in sending a response.
    pub write_timeout: Duration,
    /// Time between the stop signal and the end of serving.
    pub drain_delay: Duration,
    /// Time for requests in flight to finish.
    pub drain_timeout: Duration,
    /// Answers simple requests without hyper. It injects no faults, so fault rates turn it off.
    pub fast_path: bool,
}

/// Serves `app` on `listener` until `stop` is ready, then shuts down gracefully.
///
/// Readiness turns off first. From then on each response closes its connection, because a load balancer may move only
/// new connections. After `drain_delay` new requests are rejected while requests in flight finish. Returns the number
/// of connections that were aborted because their requests exceeded `drain_timeout`.
pub async fn serve<S: Service>(
    listener: TcpListener,
    app: S,
    settings: Settings,
    stop: impl Future<Output = ()>,
) -> usize {
    // Each open connection holds a receiver.
    let drain = watch::Sender::new(());
    let (drain_delay, drain_timeout) = (settings.drain_delay, settings.drain_timeout);
    let mut acceptor = Acceptor::new(listener, app.clone(), settings);
    let mut stop = pin!(async {
        stop.await;
        info!("shutting down: readiness is off");
        app.enter(Phase::LameDuck);
        let delay = sleep(drain_delay);
        // Idle connections close while their last request would still be served.
        if let Some(until_closing) = drain_delay.checked_sub(2 * LAST_REQUEST_TIMEOUT) {
            sleep(until_closing).await;
            drain.send_replace(());
        }
        delay.await;
        app.enter(Phase::Draining);
    });
    let mut shedding = pin!(shedding::close_during_shortages(
        app.in_flight().ceiling(),
        &drain
    ));
    loop {
        tokio::select! {
            biased;
            () = &mut stop => break,
            () = &mut shedding => {}
            () = acceptor.accept(Some(&drain)) => {}
        }
    }
    info!(
        connections = acceptor.open_connections(),
        "draining: waiting for requests in flight"
    );
    drain.send_replace(());
    let mut drained = pin!(timeout(drain_timeout, drain.closed()));
    loop {
        tokio::select! {
            biased;
            in_time = &mut drained => {
                return if in_time.is_ok() { 0 } else { acceptor.open_connections() };
            }
            // New connections get a response that announces the shutdown.
            () = acceptor.accept(None) => {}
        }
    }
}

/// Serves `app` on one stream until the client closes it, as [`serve`] does for each connection that it
/// accepts. For tests and simulated networks. After a message from `drain`, the connection closes once its
/// requests are done.
///
/// # Errors
///
/// The client disconnects in the middle of a request, exceeds a timeout or does not speak HTTP.
pub fn serve_stream<S: Service>(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    app: S,
    settings: &Settings,
    drain: Option<watch::Receiver<()>>,
) -> impl Future<Output = hyper::Result<()>> + Send + 'static {
    let filter = RequestFilter::new(&settings.allowed_hosts);
    let state = ConnectionState::default();
    serve_connection(stream, app, settings, filter, state, drain)
}

/// Serves one connection until it closes. After a message from `drain`, it closes once the requests in
/// flight are done.
fn serve_connection<S: Service>(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    app: S,
    settings: &Settings,
    filter: RequestFilter,
    state: ConnectionState,
    drain: Option<watch::Receiver<()>>,
) -> impl Future<Output = hyper::Result<()>> + Send + 'static {
    let mut stream = TimeoutWriter::new(stream);
    stream.set_timeout(Some(settings.write_timeout));
    let stream = HeaderTimeout::new(Box::pin(stream), state.clone(), settings.header_timeout);
    let io = Coalesce::new(stream, state.clone());
    let keep_alive = keep_alive_header(settings.header_timeout);
    let io = FastPathStream::new(
        io,
        app.clone(),
        filter.clone(),
        keep_alive.clone(),
        settings.fast_path,
    );
    let bypass = Bypass::new(io);
    if app.is_stopping() || filter.is_health_only() {
        state.begin_close();
    }
    let service = ConnectionService {
        app,
        filter,
        keep_alive,
        state: state.clone(),
    };
    let last_request_timeout = LAST_REQUEST_TIMEOUT.min(settings.drain_timeout / 2);
    let mut http = http1::Builder::new();
    http.max_buf_size(READ_BUFFER_BYTES_MAX);
    // Required by the fast path: it keeps hyper from reading while a request is handled, so that no later
    // response overtakes the current one (see `fast_path/stream.rs`). Reading ahead would also allocate a new
    // buffer for every body. A client that has shut down its sending side still gets its responses.
    http.half_close(true);
    // Lives as long as the connection: `serve` counts open connections by their receivers.
    let mut shutdown = ShutdownSignal::new(drain);
    async move {
        let mut io = &bypass;
        let ended = {
            let mut connection = pin!(http.serve_connection(TokioIo::new(io), service));
            let served = poll_fn(|cx| {
                ready!(io.poll_hyper_needed(cx));
                connection.as_mut().poll(cx)
            });
            let ended = tokio::select! {
                biased;
                () = &mut shutdown => {
                    state.begin_close();
                    match timeout(last_request_timeout, connection.as_mut()).await {
                        Ok(ended) => ended,
                        Err(_elapsed) => {
                            // Without the announcement hyper would not wait for the rest of an answered request.
                            if !state.is_close_announced() {
                                connection.as_mut().graceful_shutdown();
                            }
                            connection.as_mut().await
                        }
                    }
                }
                ended = served => ended,
            };
            // After a request for an upgrade hyper returns early, for the new owner of the connection, and keeps
            // unsent bytes. No upgrade is supported, and polling again completes the connection as usual.
            if !is_broken(&ended) {
                let _ = connection.await;
            }
            ended
        };
        // hyper does not shut the stream down after an HTTP/2 preface. Buffered responses are still sent.
        if !is_broken(&ended) {
            let _ = io.shutdown().await;
        }
        ended
    }
}

const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");

/// The value of the `Keep-Alive` header: the idle timeout in whole seconds. `None` if it is below one second.
fn keep_alive_header(idle_time_max: Duration) -> Option<HeaderValue> {
    let seconds = idle_time_max.as_secs();
    let value = HeaderValue::try_from(format!("timeout={seconds}")).ok();
    value.filter(|_| seconds > 0)
}

/// Returns whether a request has `Connection: keep-alive`. Clients that read `Keep-Alive` send it.
fn wants_keep_alive(headers: &HeaderMap) -> bool {
    let is_keep_alive = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"keep-alive");
    headers
        .iter()
        .any(|(name, value)| *name == CONNECTION && is_keep_alive(value))
}

/// Returns whether the connection can send nothing more. It still can after the client has finished
/// sending, and after a parse error.
fn is_broken(ended: &hyper::Result<()>) -> bool {
    ended.as_ref().is_err_and(|error| !error.is_parse())
}

/// The hyper service of one connection.
struct ConnectionService<S> {
    app: S,
    filter: RequestFilter,
    /// `Keep-Alive` header for clients that request a persistent connection.
    keep_alive: Option<HeaderValue>,
    state: ConnectionState,
}

impl<S: Service> hyper::service::Service<Request<Incoming>> for ConnectionService<S> {
    type Response = Response<ResponseBody>;
    type Error = ResponseLost;
    type Future = Exchange;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let Self { app, state, .. } = self;
        state.stop_awaiting_head();
        state.set_handling(true);
        // For an overfull server, the next round of closing would come too late.
        if app.is_stopping() || app.is_overfull() {
            state.begin_close();
        }
        let (head, body) = request.into_parts();
        let body = TrackedBody::new(body, state.clone());
        let version = head.version;
        let keep_alive = self
            .keep_alive
            .as_ref()
            .filter(|_| wants_keep_alive(&head.headers))
            .cloned();
        let arrival = Arrival {
            client: self.filter.client,
            refusal: self
                .filter
                .rejection(&head, S::is_health_path)
                .map(Box::new),
        };
        let response = app.handle_parts(head, body, arrival);
        if response.is_admitted {
            state.set_admitted();
        }
        Exchange {
            version,
            keep_alive,
            response,
            state: state.clone(),
        }
    }
}

/// A request in progress and the connection headers of its response.
struct Exchange {
    /// HTTP version of the request.
    version: Version,
    /// `Keep-Alive` header of the response, if the client requested it.
    keep_alive: Option<HeaderValue>,
    response: ResponseFuture,
    state: ConnectionState,
}

impl Future for Exchange {
    type Output = Result<Response<ResponseBody>, ResponseLost>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.response).poll(cx).map(|mut response| {
            if response.body().is_lost() {
                return Err(ResponseLost);
            }
            if http_body::Body::size_hint(response.body())
                .exact()
                .is_some()
            {
                self.state.set_handling(false);
            } else {
                response = response.map(|body| self.state.handle_until_dropped(body));
            }
            if ends_connection(&response) {
                self.state.begin_close();
            }
            if self.state.is_closing() {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
                // With its own version hyper would add `keep-alive` for an HTTP/1.0 client.
                *response.version_mut() = self.version;
                self.state.set_close_announced();
            } else if let Some(keep_alive) = self.keep_alive.take() {
                let headers = response.headers_mut();
                headers.insert(CONNECTION, HeaderValue::from_static("keep-alive"));
                headers.insert(KEEP_ALIVE, keep_alive);
            }
            Ok(response)
        })
    }
}
