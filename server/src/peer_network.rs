//! Connections between nodes, without or with TLS.

use std::{collections::VecDeque, io, net::SocketAddr, num::NonZeroU32, sync::Arc};

use tokio::{
    net::{TcpListener, TcpStream},
    task::{AbortHandle, JoinSet},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;
use tracing::warn;
use trandb_cluster::peer::{
    IpHints,
    network::{Accept, Network, Tcp},
};
use trandb_security::{
    reload::Reloaded,
    tls::{HANDSHAKE_TIMEOUT, MaybeTlsStream, PeerTls},
};
use trandb_telemetry::rate::LineLimit;

/// Beyond this many unfinished handshakes, the oldest is dropped.
const HANDSHAKES_MAX: usize = 64;

/// The first byte of a TLS handshake. No frame between nodes begins with it.
const TLS_HANDSHAKE: u8 = 22;

/// Connects to other nodes.
#[derive(Debug, Clone, Default)]
pub struct PeerNetwork {
    /// The certificates or the secret, if the nodes use TLS.
    pub tls: Option<Arc<Reloaded<PeerTls>>>,
    /// Whether connections without TLS are made and accepted too.
    pub allows_plain: bool,
    /// The hints that bridge outdated DNS answers.
    pub ip_hints: Option<Arc<IpHints>>,
}

impl PeerNetwork {
    /// Accepts other nodes with the same settings.
    pub fn listen(&self, listener: TcpListener) -> PeerListener {
        PeerListener {
            listener,
            tls: self.tls.clone(),
            allows_plain: self.allows_plain,
            ip_hints: self.ip_hints.clone(),
            handshakes: JoinSet::new(),
            by_age: VecDeque::new(),
            warnings: LineLimit::new(NonZeroU32::MIN),
        }
    }
}

impl Network for PeerNetwork {
    type Stream = MaybeTlsStream;

    async fn connect(&self, addr: &str) -> io::Result<MaybeTlsStream> {
        let stream = Tcp.connect(addr).await?;
        let Some(connector) = self.tls.as_ref().map(|tls| tls.get().connector()) else {
            return Ok(Either::Left(stream));
        };
        let handshake = connector.connect(stream.peer_addr()?.ip().into(), stream);
        match Box::pin(handshake).await {
            Ok(stream) => Ok(Either::Right(Box::new(stream.into()))),
            Err(_) if self.allows_plain => Tcp.connect(addr).await.map(Either::Left),
            Err(error) => Err(io::Error::other(format!(
                "TLS failed ({error}): {}",
                likely_cause(&error)
            ))),
        }
    }

    fn ip_hints(&self) -> Option<Arc<IpHints>> {
        self.ip_hints.clone()
    }
}

/// Accepts other nodes. A connection takes one of the slots for nodes only after its handshake.
#[derive(Debug)]
pub struct PeerListener {
    listener: TcpListener,
    tls: Option<Arc<Reloaded<PeerTls>>>,
    allows_plain: bool,
    ip_hints: Option<Arc<IpHints>>,
    handshakes: JoinSet<(io::Result<MaybeTlsStream>, SocketAddr)>,
    /// The handshakes, oldest first.
    by_age: VecDeque<AbortHandle>,
    warnings: LineLimit,
}

impl PeerListener {
    fn begin_handshake(&mut self, acceptor: TlsAcceptor, stream: TcpStream, from: SocketAddr) {
        self.by_age.retain(|handshake| !handshake.is_finished());
        if self.by_age.len() >= HANDSHAKES_MAX
            && let Some(oldest) = self.by_age.pop_front()
        {
            oldest.abort();
        }
        let allows_plain = self.allows_plain;
        let handshake = timeout(HANDSHAKE_TIMEOUT, async move {
            let mut first = [0];
            stream.peek(&mut first).await?;
            match first {
                [TLS_HANDSHAKE] => {}
                _ if allows_plain => return Ok(Either::Left(stream)),
                _ => return Err(io::Error::other("the peer has begun no handshake")),
            }
            let stream = acceptor.accept(stream).await?;
            Ok(Either::Right(Box::new(stream.into())))
        });
        let handshake = async move { handshake.await? };
        self.by_age.push_back(
            self.handshakes
                .spawn(async move { (handshake.await, from) }),
        );
    }

    fn warn(&self, error: &io::Error, from: SocketAddr) {
        if let Some(suppressed) = self.warnings.admit() {
            warn!(%from, %error, suppressed, "TLS with a peer failed: {}", likely_cause(error));
        }
    }
}

impl Accept for PeerListener {
    type Stream = MaybeTlsStream;

    async fn accept(&mut self) -> io::Result<(MaybeTlsStream, SocketAddr)> {
        loop {
            tokio::select! {
                biased;
                Some(handshake) = self.handshakes.join_next() => match handshake {
                    Ok((Ok(stream), from)) => return Ok((stream, from)),
                    Ok((Err(error), from)) => self.warn(&error, from),
                    Err(_aborted) => {}
                },
                accepted = Accept::accept(&mut self.listener) => {
                    let (stream, from) = accepted?;
                    match &self.tls {
                        Some(tls) => self.begin_handshake(tls.get().acceptor(), stream, from),
                        None => return Ok((Either::Left(stream), from)),
                    }
                }
            }
        }
    }

    fn ip_hints(&self) -> Option<Arc<IpHints>> {
        self.ip_hints.clone()
    }
}

/// Explains a failed handshake. A peer that refuses a certificate says so by an alert, and does not just close.
fn likely_cause(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::InvalidData => {
            "both nodes need the same --peer-secret, or certificates of the same --peer-tls-ca that are valid for any \
             --peer-tls-name"
        }
        _ => {
            "the peer has ended, is cut off, or runs with neither --peer-secret nor --peer-tls-cert"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_of_tls_blames_the_certificates() {
        let blames = |kind: io::ErrorKind| likely_cause(&kind.into()).contains("--peer-tls-ca");
        assert!(blames(io::ErrorKind::InvalidData));
        assert!(!blames(io::ErrorKind::ConnectionReset));
        assert!(!blames(io::ErrorKind::UnexpectedEof));
        assert!(!blames(io::ErrorKind::TimedOut));
    }
}
