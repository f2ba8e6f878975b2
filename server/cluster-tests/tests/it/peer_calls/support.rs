//! Minimal nodes, and peers that violate the protocol.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::Instant,
};
use trandb_cluster::{
    ids::{ClusterId, Epoch, GroupId, NodeId},
    peer::{
        Identity, MemberId,
        frame::{Decoder, Encoder, Hello, Message, VERSION},
        network::{Accept, Network},
    },
    timeline::TimelinePoint,
    transport::{Address, Handler, Refusal, Request},
};

/// A simulated network that counts connection attempts.
#[derive(Debug, Clone, Default)]
pub(crate) struct SimulatedNetwork(pub(crate) Arc<AtomicU64>);

impl Network for SimulatedNetwork {
    type Stream = turmoil::net::TcpStream;

    async fn connect(&self, addr: &str) -> io::Result<Self::Stream> {
        self.0.fetch_add(1, Ordering::Relaxed);
        turmoil::net::TcpStream::connect(addr).await
    }
}

pub(crate) struct SimulatedListener(pub(crate) turmoil::net::TcpListener);

impl SimulatedListener {
    pub(crate) async fn bind(port: u16) -> io::Result<Self> {
        turmoil::net::TcpListener::bind(("0.0.0.0", port))
            .await
            .map(Self)
    }
}

impl Accept for SimulatedListener {
    type Stream = turmoil::net::TcpStream;

    async fn accept(&mut self) -> io::Result<(Self::Stream, SocketAddr)> {
        self.0.accept().await
    }
}

/// A handler made from a function.
pub(crate) struct FnHandler<F>(F);

pub(crate) fn handler<F, R>(response: F) -> Arc<FnHandler<F>>
where
    F: Fn(NodeId, Request) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Bytes, Refusal>> + Send,
{
    Arc::new(FnHandler(response))
}

impl<F, R> Handler for FnHandler<F>
where
    F: Fn(NodeId, Request) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Bytes, Refusal>> + Send,
{
    fn handle(
        &self,
        from: NodeId,
        request: Request,
    ) -> impl Future<Output = Result<Bytes, Refusal>> + Send {
        (self.0)(from, request)
    }
}

/// Responds with the request's body. If that is a number, it waits for as many milliseconds first.
pub(crate) async fn echo(request: Request) -> Result<Bytes, Refusal> {
    let text = std::str::from_utf8(&request.body).ok();
    if let Some(ms) = text.and_then(|text| text.parse().ok()) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }
    Ok(request.body)
}

pub(crate) const CLUSTER: ClusterId = ClusterId(0xc1);

pub(crate) fn member(node: u64) -> MemberId {
    MemberId {
        cluster: CLUSTER,
        node: NodeId(node),
    }
}

pub(crate) fn identity(node: u64) -> Identity {
    Identity::assigned(member(node))
}

pub(crate) fn address(node: u64, addr: impl Into<String>) -> Address {
    Address {
        node: NodeId(node),
        addr: addr.into(),
    }
}

pub(crate) fn request(body: impl Into<Bytes>) -> Request {
    Request {
        group: GroupId(1),
        epoch: Epoch(1),
        body: body.into(),
    }
}

pub(crate) fn deadline_in_ms(ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(ms)
}

/// A deadline that only a hanging test reaches.
pub(crate) fn generous_deadline() -> Instant {
    deadline_in_ms(60_000)
}

/// A connection without any checks of the protocol.
pub(crate) struct RawConnection<S> {
    pub(crate) stream: S,
    decoder: Decoder,
    input: BytesMut,
}

impl<S: AsyncRead + AsyncWrite + Unpin> RawConnection<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self {
            stream,
            decoder: Decoder::default(),
            input: BytesMut::new(),
        }
    }

    pub(crate) async fn send(&mut self, message: Message) {
        let mut output = BytesMut::new();
        let mut outgoing = Encoder::new(message);
        while outgoing.remaining() > 0 {
            outgoing.put_frame(&mut output);
        }
        self.stream.write_all(&output).await.expect("written");
    }

    /// Returns `None` after the end of the connection.
    pub(crate) async fn receive(&mut self) -> Option<Message> {
        loop {
            if let Some(message) = self.decoder.decode(&mut self.input).expect("messages") {
                return Some(message);
            }
            if !matches!(self.stream.read_buf(&mut self.input).await, Ok(1..)) {
                return None;
            }
        }
    }

    /// Responds to the caller's `Hello` as `node`.
    pub(crate) async fn answer_hello(&mut self, node: u64) {
        let Some(Message::Hello(theirs)) = self.receive().await else {
            panic!("no Hello");
        };
        self.send(hello(node, theirs.from.0)).await;
    }
}

pub(crate) fn hello(from: u64, to: u64) -> Message {
    Message::Hello(Hello {
        version: VERSION,
        cluster: CLUSTER,
        from: NodeId(from),
        to: NodeId(to),
        point: TimelinePoint::default(),
    })
}
