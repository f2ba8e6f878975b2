//! A loopback server that treats each connection as instructed and records the requests.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};
use trandb_client::{Client, ClientBuilder};

/// The treatment of one connection.
#[derive(Clone)]
pub(crate) enum Action {
    /// Responds to every request with these bytes and keeps the connection open.
    Respond(Vec<u8>),
    /// Reads one request, writes these bytes and closes the connection.
    RespondAndClose(Vec<u8>),
    /// Reads one request and resets the connection.
    Reset,
    /// Resets the connection before reading.
    ResetAtOnce,
    /// Reads one request, writes `head`, and then `chunk` repeatedly until the client closes.
    Endless { head: Vec<u8>, chunk: Vec<u8> },
    /// Reads requests and never responds.
    NeverRespond,
}

pub(crate) struct TcpServer {
    pub(crate) address: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
    connections: Arc<Mutex<usize>>,
    /// One message per closed connection, with the number of bytes written to it.
    closed: mpsc::UnboundedReceiver<usize>,
}

impl TcpServer {
    /// Starts a server with one action per connection, in order. The last one applies to all
    /// further connections.
    pub(crate) async fn start(acts: impl Into<Vec<Action>>) -> Self {
        let acts = acts.into();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen");
        let address = listener.local_addr().expect("address");
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let connections = Arc::<Mutex<usize>>::default();
        let (closing, closed) = mpsc::unbounded_channel();
        let (seen, count) = (requests.clone(), connections.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let number = {
                    let mut count = count.lock().expect("lock");
                    *count += 1;
                    *count
                };
                let act = acts[number.min(acts.len()) - 1].clone();
                let (seen, closing) = (seen.clone(), closing.clone());
                tokio::spawn(async move {
                    let written = perform(act, stream, &seen).await;
                    // The test may have ended.
                    let _ = closing.send(written);
                });
            }
        });
        Self {
            address,
            requests,
            connections,
            closed,
        }
    }

    pub(crate) fn client(&self) -> Client {
        self.configure(|builder| builder)
    }

    pub(crate) fn configure(
        &self,
        settings: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Client {
        let builder = Client::builder()
            .database("any")
            .endpoint(format!("http://{}", self.address));
        settings(builder).build().expect("client")
    }

    /// Returns all requests so far, with their bodies.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("lock").clone()
    }

    pub(crate) fn connections(&self) -> usize {
        *self.connections.lock().expect("lock")
    }

    /// Waits until another connection has ended, and returns the number of bytes written to it.
    pub(crate) async fn next_closed(&mut self) -> usize {
        self.closed.recv().await.expect("the server runs")
    }
}

/// Serves a connection until it ends, and returns the number of bytes written to it.
async fn perform(act: Action, mut stream: TcpStream, seen: &Mutex<Vec<String>>) -> usize {
    if let Action::ResetAtOnce = act {
        reset(stream);
        return 0;
    }
    let mut written = 0;
    while let Some(request) = read_request(&mut stream).await {
        seen.lock().expect("lock").push(request);
        match &act {
            Action::Respond(bytes) => {
                if stream.write_all(bytes).await.is_err() {
                    break;
                }
                written += bytes.len();
            }
            Action::RespondAndClose(bytes) => {
                let _ = stream.write_all(bytes).await;
                let _ = stream.shutdown().await;
                return bytes.len();
            }
            Action::Reset => {
                reset(stream);
                return 0;
            }
            Action::Endless { head, chunk } => {
                let _ = stream.write_all(head).await;
                while stream.write_all(chunk).await.is_ok() {
                    written += chunk.len();
                }
                break;
            }
            Action::NeverRespond | Action::ResetAtOnce => {}
        }
    }
    written
}

/// Closes with RST instead of FIN.
fn reset(stream: TcpStream) {
    stream.set_zero_linger().expect("linger");
    drop(stream);
}

/// Reads head and body. Returns `None` at the end of the connection.
async fn read_request(stream: &mut TcpStream) -> Option<String> {
    let mut bytes = Vec::new();
    loop {
        if let Some(end) = find(&bytes, b"\r\n\r\n") {
            let head = String::from_utf8_lossy(&bytes[..end]).to_ascii_lowercase();
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: "))
                .map_or(0, |length| length.parse().expect("a length"));
            if bytes.len() >= end + 4 + length {
                return Some(String::from_utf8_lossy(&bytes).into_owned());
            }
        }
        if stream.read_buf(&mut bytes).await.ok()? == 0 {
            return None;
        }
    }
}

fn find(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    haystack
        .windows(needle.len())
        .position(|window| window == needle)
}
