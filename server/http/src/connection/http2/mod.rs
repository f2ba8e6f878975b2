//! HTTP/2, which a client chooses in its TLS handshake. A browser then holds many watches on one connection.
//!
//! This uses h2 without hyper. hyper cancels a handler when its client resets the stream, and waits without
//! a limit for a client that does not open its window.

mod request_body;
mod response;

use std::{future::poll_fn, io, sync::Arc, time::Duration};

use bytes::Bytes;
use h2::{
    Reason, RecvStream,
    server::{Builder, Connection, SendResponse},
};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Semaphore, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_io_timeout::TimeoutWriter;

use self::request_body::RequestBody;
use super::{
    LAST_REQUEST_TIMEOUT, READ_BUFFER_BYTES_MAX, Settings, request_filter::RequestFilter,
    shutdown::ShutdownSignal, state::ConnectionState,
};
use crate::{Arrival, Service};

/// Concurrent requests of one connection. Chromium opens no more.
const STREAMS_MAX: u32 = 256;

/// The bytes of request bodies that a connection may hold before handlers have read them.
const RECEIVE_WINDOW_BYTES: u32 = 256 * 1024;

/// The bytes of one response that may wait for the socket.
const SEND_BUFFER_BYTES: usize = 32 * 1024;

/// Concurrent requests of all connections that have not passed access control.
const UNADMITTED_MAX: usize = 1024;

/// Beyond that limit, a connection without an admitted request is not read for this long. It could otherwise
/// have its streams refused as fast as the server can work.
const FLOOD_PAUSE: Duration = Duration::from_millis(500);

/// Limits on the concurrent requests of all connections. HTTP/1 needs none: it has one request per connection.
#[derive(Debug, Clone)]
pub(super) struct RequestLimits {
    admitted: Arc<Semaphore>,
    /// Refusals and probes have their own limit, so that a flood of them displaces no admitted request.
    unadmitted: Arc<Semaphore>,
}

impl RequestLimits {
    pub(super) fn new(connections_max: usize) -> Self {
        Self {
            admitted: Arc::new(Semaphore::new(connections_max)),
            unadmitted: Arc::new(Semaphore::new(UNADMITTED_MAX)),
        }
    }
}

/// One connection and its requests in progress.
pub(super) struct Http2Connection<S> {
    pub(super) app: S,
    pub(super) settings: Settings,
    pub(super) filter: RequestFilter,
    pub(super) state: ConnectionState,
    pub(super) limits: RequestLimits,
}

impl<S: Service> Http2Connection<S> {
    /// Serves `stream` until it closes. After a message from `drain`, it closes once its requests are done.
    pub(super) async fn serve(
        self,
        stream: impl AsyncRead + AsyncWrite + Send,
        drain: Option<watch::Receiver<()>>,
    ) -> io::Result<()> {
        let mut stream = TimeoutWriter::new(stream);
        stream.set_timeout(Some(self.settings.write_timeout));
        let handshake = Builder::new()
            .max_concurrent_streams(STREAMS_MAX)
            // A client may cancel all of its requests before the server has seen them.
            .max_pending_accept_reset_streams(STREAMS_MAX as usize)
            .max_header_list_size(u32::try_from(READ_BUFFER_BYTES_MAX).unwrap_or(u32::MAX))
            .initial_window_size(RECEIVE_WINDOW_BYTES)
            .initial_connection_window_size(RECEIVE_WINDOW_BYTES)
            .max_send_buffer_size(SEND_BUFFER_BYTES)
            .handshake(Box::pin(stream));
        // Lives as long as the requests: `serve` counts open connections by their receivers.
        let mut shutdown = ShutdownSignal::new(drain);
        let connection = tokio::select! {
            connection = timeout(self.settings.header_timeout, handshake) => connection?,
            // The client has sent no request yet.
            () = &mut shutdown => return Ok(()),
        };
        let connection = connection.map_err(io::Error::other)?;
        let mut requests = JoinSet::new();
        let ended = self
            .accept_all(connection, &mut requests, &mut shutdown)
            .await;
        // As in HTTP/1, a handler runs to its end without its client. A transaction then leaves no locks.
        while requests.join_next().await.is_some() {}
        ended.map_err(io::Error::other)
    }

    async fn accept_all(
        &self,
        mut connection: Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
        requests: &mut JoinSet<()>,
        shutdown: &mut ShutdownSignal,
    ) -> Result<(), h2::Error> {
        let last_request_timeout = LAST_REQUEST_TIMEOUT.min(self.settings.drain_timeout / 2);
        let (mut idle_since, mut is_closing) = (Instant::now(), false);
        loop {
            let idle_time_max = if is_closing {
                last_request_timeout
            } else {
                self.settings.header_timeout
            };
            let must_close = tokio::select! {
                biased;
                () = &mut *shutdown, if !is_closing => true,
                Some(_) = requests.join_next() => false,
                accepted = connection.accept() => {
                    let Some((request, respond)) = accepted.transpose()? else {
                        return Ok(());
                    };
                    if !self.start(request, respond, requests) && !self.state.is_admitted() {
                        sleep(FLOOD_PAUSE).await;
                    }
                    self.app.is_stopping() || self.filter.is_health_only()
                }
                () = sleep_until(idle_since + idle_time_max), if requests.is_empty() => break,
            };
            if must_close && !is_closing {
                is_closing = true;
                connection.graceful_shutdown();
            }
            idle_since = Instant::now();
        }
        // A graceful shutdown waits for the client's reply, and an idle client may not read. This GOAWAY names
        // the last request that was handled, so the client knows that a later one changed nothing.
        connection.abrupt_shutdown(Reason::NO_ERROR);
        let closed = poll_fn(|cx| connection.poll_closed(cx));
        timeout(last_request_timeout, closed)
            .await
            .unwrap_or(Ok(()))
    }

    /// Starts the task of a request. Returns `false` if its stream was refused instead.
    fn start(
        &self,
        request: Request<RecvStream>,
        mut respond: SendResponse<Bytes>,
        requests: &mut JoinSet<()>,
    ) -> bool {
        let (mut head, body) = request.into_parts();
        // `:authority` replaces `Host` (RFC 9113, section 8.3.1), and the check of origins reads that.
        let authority = head.uri.authority();
        if let Some(Ok(host)) = authority.map(|name| HeaderValue::from_str(name.as_str())) {
            head.headers.insert(header::HOST, host);
        }
        let permit = Arc::clone(&self.limits.admitted).try_acquire_owned().ok();
        let refusal = match permit {
            Some(_) => self.filter.rejection(&head, S::is_health_path),
            None => self
                .filter
                .health_only()
                .rejection(&head, S::is_health_path),
        };
        let arrival = Arrival {
            client: self.filter.client,
            refusal: refusal.map(Box::new),
        };
        let is_head = head.method == Method::HEAD;
        let expects_continue = head.headers.contains_key(header::EXPECT);
        let body = RequestBody::new(body, &head.headers);
        let response = self.app.handle_parts(head, body, arrival);
        if response.is_admitted {
            self.state.set_admitted();
        }
        let permit = permit.filter(|_| response.is_admitted);
        let unadmitted = || Arc::clone(&self.limits.unadmitted).try_acquire_owned().ok();
        let Some(permit) = permit.or_else(unadmitted) else {
            respond.send_reset(Reason::REFUSED_STREAM);
            return false;
        };
        if expects_continue && response.is_admitted {
            let mut go_on = Response::new(());
            *go_on.status_mut() = StatusCode::CONTINUE;
            // If the stream has failed, the handler finds its body incomplete.
            let _ = respond.send_informational(go_on);
        }
        let write_timeout = self.settings.write_timeout;
        requests.spawn(async move {
            response::send(response.await, respond, is_head, write_timeout).await;
            drop(permit);
        });
        true
    }
}
