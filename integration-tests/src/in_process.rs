//! The server in the test's own process.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use clap::Parser as _;
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use tokio::{net::TcpListener, sync::oneshot, task::JoinHandle};
use trandb_common::wire::Limits;
use trandb_http::ResponseBody;
use trandb_server::{
    App, Config, Database, LocalShards,
    config::CommandLine,
    connection,
    http::{BoxError, ServerShards, Settings},
    local::{new_epoch, wall_clock},
    memory::MemoryBudget,
    transactions::TransactionContext,
};

use crate::raw_http::{Body, Request, Response};

/// A server that is called without a socket.
#[derive(Debug, Clone)]
pub struct InProcessServer {
    /// The HTTP service.
    pub app: App<ServerShards>,
    /// Its shards.
    pub shards: LocalShards,
    /// Memory accounting of its shards.
    pub memory: Arc<MemoryBudget>,
    config: Config,
}

impl InProcessServer {
    /// Creates a server from command-line flags, like the binary.
    pub fn new(flags: &[&str]) -> Self {
        Self::starting_at(wall_clock(), flags)
    }

    /// Like [`new`](Self::new), with a log time that begins at `time`, in milliseconds since 1970.
    pub fn starting_at(time: u64, flags: &[&str]) -> Self {
        let line = CommandLine::parse_from(std::iter::once(&"trandb-server").chain(flags));
        let config = line.config;
        let sizes = config.byte_limits().expect("the system reports its memory");
        let memory = Arc::new(MemoryBudget::new(sizes.memory_limit));
        let local = LocalShards::new(config.layout(), new_epoch(), Arc::clone(&memory));
        let settings = Settings {
            limits: Limits::new(
                sizes.memory_limit,
                sizes.in_flight_limit,
                config.connections_max as usize,
            ),
            body_timeout: config.body_timeout,
        };
        Self {
            app: App::new(
                Database::new(
                    ServerShards::Plain(local.clone()),
                    TransactionContext::new(new_epoch(), time),
                ),
                settings,
            ),
            shards: local,
            memory,
            config,
        }
    }

    /// Calls the service.
    ///
    /// The response has the framing of HTTP/1.1: a `Content-Length`, and no body for HEAD.
    pub async fn send_request(&self, request: &Request) -> Response {
        let (head, body) = self.app.handle(to_http_request(request)).await.into_parts();
        let mut body = body
            .collect()
            .await
            .expect("response bodies do not fail")
            .to_bytes()
            .to_vec();
        let mut headers: Vec<(String, String)> = head
            .headers
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_str().expect("ASCII").to_owned()))
            .collect();
        let has_length = headers.iter().any(|(name, _)| name == "content-length");
        let status = head.status.as_u16();
        let to_head = request.method == "HEAD";
        let has_none = matches!(status, 204 | 304) || (to_head && body.is_empty());
        if !(has_length || has_none) {
            headers.push(("content-length".into(), body.len().to_string()));
        }
        if to_head {
            body.clear();
        }
        Response {
            status,
            headers,
            body,
        }
    }

    /// Calls the service, and returns its response with the body unread.
    pub fn start_request(
        &self,
        request: &Request,
    ) -> impl Future<Output = http::Response<ResponseBody>> + Send + use<> {
        self.app.handle(to_http_request(request))
    }

    /// Serves on a free loopback port.
    pub async fn serve(self) -> LoopbackServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let (stop, stopped) = oneshot::channel::<()>();
        let serving = connection::serve(listener, self.app.clone(), (&self.config).into(), async {
            let _ = stopped.await;
        });
        LoopbackServer {
            address,
            inner: self,
            stop: Some(stop),
            serving: tokio::spawn(serving),
        }
    }
}

/// An in-process server behind a socket. It stops on drop.
#[derive(Debug)]
pub struct LoopbackServer {
    /// Address of the listener.
    pub address: SocketAddr,
    /// The server behind the socket.
    pub inner: InProcessServer,
    stop: Option<oneshot::Sender<()>>,
    serving: JoinHandle<usize>,
}

impl LoopbackServer {
    /// Starts a server with command-line flags.
    pub async fn start(flags: &[&str]) -> Self {
        InProcessServer::new(flags).serve().await
    }

    /// Sends a request over a new connection.
    pub async fn send_request(&self, request: &Request) -> Response {
        crate::raw_http::send_request(self.address, request).await
    }

    /// Starts a graceful shutdown, like SIGTERM.
    pub fn start_draining(&mut self) {
        self.stop = None;
    }

    /// Waits until no bytes are in flight.
    pub async fn wait_until_idle(&self) {
        let in_flight = self.inner.app.in_flight();
        crate::eventually("no bytes are in flight", async || in_flight.used() == 0).await;
    }
}

impl Drop for LoopbackServer {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

fn to_http_request(request: &Request) -> http::Request<UnsyncBoxBody<Bytes, BoxError>> {
    let mut head = http::Request::builder()
        .method(request.method)
        .uri(request.target.as_str());
    for (name, value) in &request.headers {
        head = head.header(*name, value.as_bytes());
    }
    let body = match &request.body {
        Body::None => Full::default().map_err(Into::into).boxed_unsync(),
        Body::Sized(bytes) => {
            head = head.header("content-length", bytes.len());
            Full::from(bytes.clone()).map_err(Into::into).boxed_unsync()
        }
        Body::Chunked(pieces) => {
            let frames = pieces
                .clone()
                .into_iter()
                .map(|piece| Ok(http_body::Frame::data(piece.into())));
            StreamBody::new(futures_util::stream::iter(frames)).boxed_unsync()
        }
        Body::Raw(_) => panic!("{:?} can be sent over a socket only", request.about),
    };
    head.body(body)
        .unwrap_or_else(|error| panic!("{:?} is no request: {error}", request.target))
}
