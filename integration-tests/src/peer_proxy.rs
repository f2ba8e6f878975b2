//! TCP proxy between the nodes of a cluster, which blocks or delays messages per direction.
//!
//! Blocked bytes are not lost: they arrive once the direction is unblocked, unless the sender has
//! closed the connection. Real networks behave likewise.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use bytes::BytesMut;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::watch,
    time::sleep,
};
use trandb_cluster::peer::frame::{Decoder, Message};

/// Largest number of bytes forwarded at once.
const CHUNK_BYTES: usize = 64 * 1024;

/// Blocked and delayed directions. Nodes are identified by their position in the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LinkRules {
    /// Position by node id. Nodes that have not joined are missing.
    pub node_positions: BTreeMap<u64, usize>,
    /// Blocked directions: sender and receiver.
    pub blocked: BTreeSet<(usize, usize)>,
    /// Additional latency by receiver.
    pub latencies: BTreeMap<usize, Duration>,
}

impl LinkRules {
    fn blocks(&self, from: Option<usize>, to: Option<usize>) -> bool {
        let direction = from.zip(to);
        direction.is_some_and(|direction| self.blocked.contains(&direction))
    }

    fn latency_to(&self, to: Option<usize>) -> Duration {
        let delay = to.and_then(|to| self.latencies.get(&to));
        delay.copied().unwrap_or_default()
    }
}

/// Accepts connections for the node at `place` and forwards them to its address `node`. Ends when
/// the sender of the rules is dropped.
pub async fn run(
    listener: TcpListener,
    place: usize,
    node: SocketAddr,
    rules: watch::Receiver<LinkRules>,
) {
    loop {
        let connection = tokio::select! {
            () = wait_until_dropped(rules.clone()) => return,
            accepted = listener.accept() => match accepted {
                Ok((connection, _)) => connection,
                Err(_) => continue,
            },
        };
        tokio::spawn(proxy_connection(connection, place, node, rules.clone()));
    }
}

/// Waits until the sender of the rules is dropped.
async fn wait_until_dropped(mut rules: watch::Receiver<LinkRules>) {
    while rules.changed().await.is_ok() {}
}

/// Forwards a connection in both directions until either side closes it.
async fn proxy_connection(
    mut caller: TcpStream,
    place: usize,
    node: SocketAddr,
    rules: watch::Receiver<LinkRules>,
) {
    let Some((from, begun)) = read_caller_id(&mut caller).await else {
        return;
    };
    let Ok(mut node) = TcpStream::connect(node).await else {
        return;
    };
    let small = caller.set_nodelay(true).and(node.set_nodelay(true));
    if small.is_err() {
        return;
    }
    let (from_caller, to_caller) = caller.split();
    let (from_node, to_node) = node.split();
    let caller_at = move |rules: &LinkRules| rules.node_positions.get(&from).copied();
    let node_at = move |_: &LinkRules| Some(place);
    let mut back = rules.clone();
    let over = wait_until_dropped(rules.clone());
    let mut rules = rules;
    tokio::select! {
        () = over => {}
        () = forward(from_caller, to_node, begun, &mut rules, (caller_at, node_at)) => {}
        () = forward(from_node, to_caller, BytesMut::new(), &mut back, (node_at, caller_at)) => {}
    }
}

/// Reads the handshake of a connection. Returns the caller's node id and the bytes read, or `None`
/// if the handshake is invalid.
async fn read_caller_id(caller: &mut TcpStream) -> Option<(u64, BytesMut)> {
    let mut begun = BytesMut::new();
    loop {
        if caller.read_buf(&mut begun).await.ok()? == 0 {
            return None;
        }
        match Decoder::default().decode(&mut begun.clone()) {
            Ok(Some(Message::Hello(hello))) => return Some((hello.from.0, begun)),
            Ok(None) => {}
            Ok(Some(_)) | Err(_) => return None,
        }
    }
}

/// Forwards `bytes` and everything after them, as far as the rules permit.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut bytes: BytesMut,
    rules: &mut watch::Receiver<LinkRules>,
    (source, target): (
        impl Fn(&LinkRules) -> Option<usize>,
        impl Fn(&LinkRules) -> Option<usize>,
    ),
) {
    loop {
        let passes = |rules: &LinkRules| !rules.blocks(source(rules), target(rules));
        let delay = match rules.wait_for(passes).await {
            Ok(rules) => rules.latency_to(target(&rules)),
            Err(_) => return,
        };
        if !delay.is_zero() {
            sleep(delay).await;
        }
        if to.write_all(&bytes).await.is_err() {
            return;
        }
        bytes.clear();
        bytes.reserve(CHUNK_BYTES);
        match from.read_buf(&mut bytes).await {
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut as _;
    use tokio::time::timeout;
    use trandb_cluster::{
        ids::{ClusterId, NodeId},
        peer::frame::{Encoder, Hello, VERSION},
        timeline::TimelinePoint,
    };

    use super::*;

    const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
    /// Time in which an unblocked message would have arrived.
    const BLOCKED_FOR: Duration = Duration::from_millis(200);

    /// Handshake of node 7, followed by "x".
    fn first_bytes() -> BytesMut {
        let mut outgoing = Encoder::new(Message::Hello(Hello {
            version: VERSION,
            cluster: ClusterId(1),
            from: NodeId(7),
            to: NodeId(8),
            point: TimelinePoint::default(),
        }));
        let mut bytes = BytesMut::new();
        while outgoing.remaining() > 0 {
            outgoing.put_frame(&mut bytes);
        }
        bytes.put_u8(b'x');
        bytes
    }

    async fn read(stream: &mut TcpStream, count: usize) -> Option<BytesMut> {
        let mut bytes = BytesMut::with_capacity(count);
        while bytes.len() < count {
            if stream.read_buf(&mut bytes).await.ok()? == 0 {
                return None;
            }
        }
        Some(bytes)
    }

    #[tokio::test]
    async fn each_direction_is_blocked_separately() {
        let node = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let at = listener.local_addr().expect("bound");
        let rules = watch::Sender::new(LinkRules {
            node_positions: BTreeMap::from([(7, 0)]),
            ..LinkRules::default()
        });
        let node_at = node.local_addr().expect("bound");
        tokio::spawn(run(listener, 1, node_at, rules.subscribe()));

        let hold = |held: &[(usize, usize)]| {
            rules.send_modify(|rules| rules.blocked = held.iter().copied().collect());
        };
        hold(&[(1, 0)]);
        let mut caller = TcpStream::connect(at).await.expect("the proxy");
        caller.write_all(&first_bytes()).await.expect("sent");
        let (mut called, _) = node.accept().await.expect("passed on");
        let came = timeout(DELIVERY_TIMEOUT, read(&mut called, first_bytes().len())).await;
        assert_eq!(
            came.expect("in time"),
            Some(first_bytes()),
            "including the handshake"
        );
        called.write_all(b"y").await.expect("sent");
        let held = timeout(BLOCKED_FOR, read(&mut caller, 1)).await;
        assert!(held.is_err(), "responses are blocked");
        hold(&[(0, 1)]);
        let came = timeout(DELIVERY_TIMEOUT, read(&mut caller, 1)).await;
        assert_eq!(came.expect("in time").expect("open")[..], *b"y");
        caller.write_all(b"z").await.expect("sent");
        let held = timeout(BLOCKED_FOR, read(&mut called, 1)).await;
        assert!(held.is_err(), "requests are blocked");
        hold(&[]);
        let came = timeout(DELIVERY_TIMEOUT, read(&mut called, 1)).await;
        assert_eq!(came.expect("in time").expect("open")[..], *b"z");
        drop(rules);
        let ended = timeout(DELIVERY_TIMEOUT, read(&mut called, 1)).await;
        assert_eq!(
            ended.expect("in time"),
            None,
            "the proxy stops with its rules"
        );
    }
}
