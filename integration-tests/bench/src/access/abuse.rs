//! Abusive clients, for the benchmark's own server on loopback.
//!
//! They share a core with the measured clients, so their own work counts against the server.

use std::{future::pending, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use rustls::{ClientConfig, ClientConnection};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    runtime::{self, Runtime},
    time::{sleep, timeout},
};
use tokio_rustls::TlsConnector;
use trandb_common::limits::VALUE_BYTES_MAX;

use super::credentials::{METERED_TOKEN, RIVAL_TOKEN};
use crate::{protocol::parse_response, stats::Goal};

const CONNECT_ALL_TIMEOUT: Duration = Duration::from_mins(2);

/// The goal beside a flood that only fair shares hold back.
pub(super) const FAIR_SHARE: Goal = Goal::AtLeast(0.40);

/// One kind of abuse.
pub(super) struct Abuse {
    pub(super) name: &'static str,
    pub(super) goal: Goal,
    connections: usize,
    behaviour: Behaviour,
}

#[derive(Clone)]
enum Behaviour {
    /// Sends nothing.
    Idle,
    /// Sends only the first message of a handshake.
    HalfOpen,
    /// Sends these bytes, then one more each second.
    Trickle(Bytes),
    /// Repeats this request, and connects again if the server closes the connection.
    Flood(Bytes),
}

impl Abuse {
    pub(super) fn all() -> Vec<Self> {
        use Behaviour::{Flood, HalfOpen, Idle, Trickle};

        let put = |token: &str, declared: usize, sent: usize| -> Bytes {
            let headers = format!(
                "host: localhost\r\nauthorization: Bearer {token}\r\ncontent-length: {declared}"
            );
            format!(
                "PUT /keys/abuse HTTP/1.1\r\n{headers}\r\n\r\n{}",
                "x".repeat(sent)
            )
            .into()
        };
        let small = |token| Flood(put(token, 1, 1));
        let largest = |token| Flood(put(token, VALUE_BYTES_MAX, VALUE_BYTES_MAX));
        let head = format!("GET / HTTP/1.1\r\nlong: {}", "x".repeat(32 * 1024));
        let goal = Goal::AtLeast(0.8);
        // For the kinds whose results vary most between runs.
        let lower_goal = Goal::AtLeast(0.65);
        let kinds = [
            ("10,000 idle connections", goal, 10_000, Idle),
            ("2,000 half-open handshakes", lower_goal, 2_000, HalfOpen),
            (
                "2,000 slow heads of 32 KiB",
                goal,
                2_000,
                Trickle(head.into()),
            ),
            (
                "2,000 slow bodies",
                goal,
                2_000,
                Trickle(put(RIVAL_TOKEN, VALUE_BYTES_MAX, 1)),
            ),
            (
                "256 floods, refused token",
                lower_goal,
                256,
                small("refused"),
            ),
            (
                "256 floods, token with a rate",
                goal,
                256,
                small(METERED_TOKEN),
            ),
            (
                "256 floods, token without a rate",
                FAIR_SHARE,
                256,
                small(RIVAL_TOKEN),
            ),
            (
                "64 imports, token without a rate",
                FAIR_SHARE,
                64,
                Flood(import_request()),
            ),
            (
                "32 largest bodies, refused token",
                lower_goal,
                32,
                largest("refused"),
            ),
            (
                "32 largest bodies, token with a rate",
                goal,
                32,
                largest(METERED_TOKEN),
            ),
            (
                "32 largest bodies, token without a rate",
                FAIR_SHARE,
                32,
                largest(RIVAL_TOKEN),
            ),
        ];
        kinds
            .map(|(name, goal, connections, behaviour)| Self {
                name,
                goal,
                connections,
                behaviour,
            })
            .into()
    }

    /// Returns when all connections are established. The abuse lasts until the runtime is dropped.
    pub(super) fn start(
        &self,
        addresses: &[SocketAddr],
        tls: Option<&Arc<ClientConfig>>,
    ) -> anyhow::Result<Runtime> {
        let runtime = runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        let connect_all = async {
            for &address in addresses.iter().cycle().take(self.connections) {
                let tls = tls.cloned();
                Target { address, tls }
                    .spawn(self.behaviour.clone())
                    .await?;
            }
            anyhow::Ok(())
        };
        runtime
            .block_on(async { timeout(CONNECT_ALL_TIMEOUT, connect_all).await })
            .context("the abusers cannot connect")??;
        Ok(runtime)
    }
}

/// A transaction of 100 small puts.
fn import_request() -> Bytes {
    let put = |number| format!(r#"{{"op":"put","key":"abuse-{number}","text":"x"}}"#);
    let puts: Vec<_> = (0..100).map(put).collect();
    let body = format!(r#"{{"writes":[{}]}}"#, puts.join(","));
    format!(
        "POST /transactions HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {RIVAL_TOKEN}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
    .into()
}

#[derive(Clone)]
struct Target {
    address: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
}

/// A connection with or without TLS.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Target {
    /// Connects, and continues in the background.
    async fn spawn(self, behaviour: Behaviour) -> anyhow::Result<()> {
        match behaviour {
            Behaviour::Idle => tokio::spawn(hold(TcpStream::connect(self.address).await?)),
            Behaviour::HalfOpen => {
                let (mut socket, mut hello) = (TcpStream::connect(self.address).await?, Vec::new());
                ClientConnection::new(self.tls.context("no TLS")?, self.address.ip().into())?
                    .write_tls(&mut hello)?;
                socket.write_all(&hello).await?;
                socket.read_u8().await?;
                tokio::spawn(hold(socket))
            }
            Behaviour::Trickle(start) => {
                let mut stream = self.connect().await?;
                send(&mut stream, &start).await?;
                tokio::spawn(async move {
                    while send(&mut stream, b"x").await.is_ok() {
                        sleep(Duration::from_secs(1)).await;
                    }
                })
            }
            Behaviour::Flood(request) => {
                let mut connected = Ok(self.connect().await?);
                tokio::spawn(async move {
                    while let Ok(mut stream) = connected {
                        while exchange(&mut stream, &request).await.is_ok() {}
                        connected = self.connect().await;
                    }
                })
            }
        };
        Ok(())
    }

    async fn connect(&self) -> anyhow::Result<Box<dyn Stream>> {
        let socket = TcpStream::connect(self.address).await?;
        socket.set_nodelay(true)?;
        Ok(match self.tls.clone().map(TlsConnector::from) {
            Some(tls) => Box::new(tls.connect(self.address.ip().into(), socket).await?),
            None => Box::new(socket),
        })
    }
}

async fn hold(_socket: TcpStream) {
    pending::<()>().await;
}

async fn send(stream: &mut impl Stream, bytes: &[u8]) -> std::io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

async fn exchange(stream: &mut impl Stream, request: &[u8]) -> anyhow::Result<()> {
    send(stream, request).await?;
    let mut response = Vec::with_capacity(1024);
    while parse_response(&response)?.is_none() {
        ensure!(stream.read_buf(&mut response).await? > 0, "closed");
    }
    Ok(())
}
