//! The accept loop and the connection limit.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::either::Either;
use tracing::{debug, warn};
use trandb_security::tls::HANDSHAKE_TIMEOUT;

use super::{
    Settings, handshake,
    http2::{Http2Connection, RequestLimits},
    overflow::{self, Overflow},
    request_filter::RequestFilter,
    serve_connection,
    shedding::{self, FEW_CONNECTIONS, Sheddable},
    shutdown::ShutdownSignal,
    state::ConnectionState,
    unadmitted::UnadmittedConnections,
};
use crate::Service;

/// Accepts connections from one listener.
pub(super) struct Acceptor<S> {
    listener: TcpListener,
    app: S,
    filter: RequestFilter,
    settings: Settings,
    /// Permits for further connections within the limit.
    permits: Arc<Semaphore>,
    /// Permits for the connections that begin while the memory is overfull. Older ones, such as watches, hold none.
    overfull_permits: Arc<Semaphore>,
    http2_limits: RequestLimits,
    overflow: Overflow,
    unadmitted: UnadmittedConnections,
    failures: AcceptFailures,
}

impl<S: Service> Acceptor<S> {
    pub(super) fn new(listener: TcpListener, app: S, settings: Settings) -> Self {
        Self {
            listener,
            app,
            filter: RequestFilter::new(&settings.allowed_hosts),
            permits: Arc::new(Semaphore::new(settings.connections_max)),
            overfull_permits: Arc::new(Semaphore::new(FEW_CONNECTIONS)),
            http2_limits: RequestLimits::new(settings.connections_max),
            overflow: Overflow::for_limit(settings.connections_max),
            unadmitted: UnadmittedConnections::default(),
            failures: AcceptFailures::default(),
            settings,
        }
    }

    /// The number of open connections within the limit.
    pub(super) fn open_connections(&self) -> usize {
        self.settings.connections_max - self.permits.available_permits()
    }

    /// Accepts one connection and spawns a task that serves it until it closes or `drain` sends a message.
    pub(super) async fn accept(&mut self, drain: Option<&watch::Sender<()>>) {
        /// Time for other connections to close after the limit of open files was reached.
        const RETRY_DELAY: Duration = Duration::from_millis(50);
        if self.permits.available_permits() == 0 {
            self.unadmitted.evict_one().await;
        }
        self.overflow.make_room().await;
        match self.listener.accept().await {
            Ok((stream, peer)) => {
                if let Err(error) = stream.set_nodelay(true) {
                    debug!(%error, "cannot set TCP_NODELAY");
                }
                shedding::bound_kernel_buffer(&stream, self.settings.write_timeout);
                if !self.serve(stream, peer, drain) {
                    debug!(%peer, "connection limit reached: only health requests are served");
                }
            }
            Err(error) if is_connection_error(&error) => debug!(%error, "connection not accepted"),
            Err(error) => {
                if self.failures.begin_episode(Instant::now()) {
                    warn!(
                        %error,
                        "cannot accept connections: raise the limit of open files or lower --connections-max"
                    );
                }
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Serves a connection. Returns whether it is within the limit.
    fn serve(
        &mut self,
        stream: TcpStream,
        client: SocketAddr,
        drain: Option<&watch::Sender<()>>,
    ) -> bool {
        let (app, mut settings, mut filter) =
            (self.app.clone(), self.settings.clone(), self.filter.clone());
        filter.client = Some(client);
        let (state, limits) = (ConnectionState::default(), self.http2_limits.clone());
        let is_overfull = app.is_overfull();
        let overfull_permit =
            is_overfull.then(|| Arc::clone(&self.overfull_permits).try_acquire_owned());
        let has_memory = overfull_permit.as_ref().is_none_or(Result::is_ok);
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let Some(permit) = permit.ok().filter(|_| has_memory) else {
            app.metrics().connection_refused();
            settings.header_timeout = settings.header_timeout.min(overflow::HEADER_TIMEOUT);
            let served = serve_socket(
                stream,
                app,
                settings,
                filter.health_only(),
                state,
                limits,
                None,
            );
            self.overflow.spawn(async { log_failure(served.await) });
            return false;
        };
        let open = (permit, overfull_permit, app.metrics().track_connection());
        let drain = drain.map(watch::Sender::subscribe);
        let served = serve_socket(stream, app, settings, filter, state.clone(), limits, drain);
        let task = tokio::spawn(async {
            log_failure(served.await);
            drop(open);
        });
        self.unadmitted.add(state, task);
        true
    }
}

/// Serves a socket, after its TLS handshake if the server has a certificate.
async fn serve_socket<S: Service>(
    socket: TcpStream,
    app: S,
    settings: Settings,
    mut filter: RequestFilter,
    state: ConnectionState,
    limits: RequestLimits,
    drain: Option<watch::Receiver<()>>,
) -> io::Result<()> {
    let tls = app
        .access()
        .tls
        .clients
        .as_ref()
        .map(|tls| Arc::clone(&tls.get()));
    let stream;
    (stream, filter.missing) = match tls {
        None => (Either::Left(socket), None),
        Some(tls) => {
            let time = settings.header_timeout.min(HANDSHAKE_TIMEOUT);
            tokio::select! {
                accepted = timeout(time, handshake::accept(socket, &tls)) => {
                    accepted?.inspect_err(|error| audit_handshake(&app, filter.client, error))?
                }
                // The client has sent no request yet.
                () = ShutdownSignal::new(drain.clone()) => return Ok(()),
            }
        }
    };
    let is_http2 = handshake::is_http2(&stream);
    let stream = Sheddable::new(
        stream,
        Arc::clone(app.in_flight().ceiling()),
        handshake::reset_on_close,
    );
    if is_http2 {
        let connection = Http2Connection {
            app,
            settings,
            filter,
            state,
            limits,
        };
        return Box::pin(connection.serve(stream, drain)).await;
    }
    let served = serve_connection(stream, app, &settings, filter, state, drain);
    Box::pin(served).await.map_err(io::Error::other)
}

fn audit_handshake<S: Service>(app: &S, client: Option<SocketAddr>, error: &io::Error) {
    if let Some(audit) = &app.access().audit
        && let Some(error @ rustls::Error::InvalidCertificate(_)) =
            error.get_ref().and_then(|inner| inner.downcast_ref())
    {
        audit.refuse_certificate(client, error);
    }
}

/// Logs a failed connection at debug level: its cause is the client, not the server.
fn log_failure(served: io::Result<()>) {
    if let Err(error) = served {
        debug!(%error, "connection ended early");
    }
}

/// Returns whether an error of `accept` concerns only the connection being accepted.
fn is_connection_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
    )
}

/// Groups failures of `accept` into episodes, so that each episode is logged once.
#[derive(Debug, Default)]
struct AcceptFailures {
    last: Option<Instant>,
}

impl AcceptFailures {
    /// An episode ends after this long without a failure.
    const EPISODE_GAP: Duration = Duration::from_mins(1);

    /// Records a failure. Returns whether it starts an episode.
    fn begin_episode(&mut self, now: Instant) -> bool {
        let last = self.last.replace(now);
        last.is_none_or(|last| now - last > Self::EPISODE_GAP)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_failures_are_logged_once_per_episode() {
        let mut failures = AcceptFailures::default();
        let mut now = Instant::now();
        assert!(failures.begin_episode(now));
        for _ in 0..100 {
            now += AcceptFailures::EPISODE_GAP / 2;
            assert!(!failures.begin_episode(now));
        }
        assert!(failures.begin_episode(now + 2 * AcceptFailures::EPISODE_GAP));
    }
}
