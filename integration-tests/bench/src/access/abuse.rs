//! Abusive clients, for the benchmark's own server on loopback.
//!
//! They share a core with the measured clients, so their own work counts against the server.

use std::{future::pending, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use rustls::{ClientConfig, ClientConnection};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    runtime::{self, Runtime},
    time::{sleep, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use trandb_common::limits::VALUE_BYTES_MAX;

use super::credentials::{METERED_TOKEN, TOKEN};
use crate::{protocol::parse_response, stats::Goal};

const CONNECT_ALL_TIMEOUT: Duration = Duration::from_mins(2);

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
                Trickle(put(TOKEN, VALUE_BYTES_MAX, 1)),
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
                Goal::None,
                256,
                small(TOKEN),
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
                Goal::None,
                32,
                largest(TOKEN),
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
        address: SocketAddr,
        tls: &Arc<ClientConfig>,
    ) -> anyhow::Result<Runtime> {
        let runtime = runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        let target = Target {
            address,
            tls: Arc::clone(tls),
        };
        let connect_all = async {
            for _ in 0..self.connections {
                target.clone().spawn(self.behaviour.clone()).await?;
            }
            anyhow::Ok(())
        };
        runtime
            .block_on(async { timeout(CONNECT_ALL_TIMEOUT, connect_all).await })
            .context("the abusers cannot connect")??;
        Ok(runtime)
    }
}

#[derive(Clone)]
struct Target {
    address: SocketAddr,
    tls: Arc<ClientConfig>,
}

impl Target {
    /// Connects, and continues in the background.
    async fn spawn(self, behaviour: Behaviour) -> anyhow::Result<()> {
        match behaviour {
            Behaviour::Idle => tokio::spawn(hold(TcpStream::connect(self.address).await?)),
            Behaviour::HalfOpen => {
                let (mut socket, mut hello) = (TcpStream::connect(self.address).await?, Vec::new());
                ClientConnection::new(self.tls, self.address.ip().into())?.write_tls(&mut hello)?;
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

    async fn connect(&self) -> anyhow::Result<TlsStream<TcpStream>> {
        let socket = TcpStream::connect(self.address).await?;
        socket.set_nodelay(true)?;
        Ok(TlsConnector::from(Arc::clone(&self.tls))
            .connect(self.address.ip().into(), socket)
            .await?)
    }
}

async fn hold(_socket: TcpStream) {
    pending::<()>().await;
}

async fn send(stream: &mut TlsStream<TcpStream>, bytes: &[u8]) -> std::io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

async fn exchange(stream: &mut TlsStream<TcpStream>, request: &[u8]) -> anyhow::Result<()> {
    send(stream, request).await?;
    let mut response = Vec::with_capacity(1024);
    while parse_response(&response)?.is_none() {
        ensure!(stream.read_buf(&mut response).await? > 0, "closed");
    }
    Ok(())
}
