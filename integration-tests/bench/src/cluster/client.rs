//! Clients that keep writing while nodes fail.
//!
//! Each client has its own thread and writes one key after another. A write is retried on the next
//! node until it is acknowledged. Retries are safe because a key always gets the same value.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow, bail};

use crate::{
    process::sleep,
    protocol::{Codec, Protocol, ResponseError},
    workload::{Operation, Request},
};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Longer than the server's own timeouts.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time between a failed attempt and the next one.
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// An acknowledged write.
#[derive(Clone, Copy, Debug)]
pub(super) struct AcknowledgedWrite {
    /// The number of the key.
    pub(super) key: u64,
    /// Start of the first attempt.
    pub(super) start: Instant,
    /// Start of the successful attempt.
    pub(super) last_attempt: Instant,
    /// Arrival of the response.
    pub(super) end: Instant,
}

impl AcknowledgedWrite {
    /// Returns the latency, including all attempts.
    pub(super) fn latency(&self) -> Duration {
        self.end - self.start
    }
}

/// A set of clients. They stop on drop.
pub(super) struct Clients {
    control: Arc<ClientControl>,
    acknowledged: mpsc::Receiver<AcknowledgedWrite>,
    threads: Vec<JoinHandle<anyhow::Result<()>>>,
}

/// Signals to running clients.
#[derive(Default)]
struct ClientControl {
    stopping: AtomicBool,
    /// Number of calls of [`Clients::reset_nodes`].
    resets: AtomicU64,
}

/// Settings that all clients share.
#[derive(Clone)]
pub(super) struct ClientConfig {
    /// The addresses of the nodes. Clients start at different ones.
    pub(super) addresses: Vec<SocketAddr>,
    /// Size of a value in bytes.
    pub(super) value_size: usize,
    /// Time between an acknowledgement and the next write.
    pub(super) write_delay: Duration,
}

impl Clients {
    /// Starts `count` clients. `key` maps the number of a client and a random number to the next
    /// key.
    pub(super) fn start(
        count: usize,
        config: &ClientConfig,
        key: impl Fn(usize, u64) -> u64 + Send + Clone + 'static,
    ) -> Self {
        let control = Arc::new(ClientControl::default());
        let (sender, acknowledged) = mpsc::channel();
        let threads = (0..count).map(|number| {
            let (control, sender) = (Arc::clone(&control), sender.clone());
            let (key, config) = (key.clone(), config.clone());
            std::thread::spawn(move || {
                let mut random = fastrand::Rng::with_seed(number as u64);
                run(number, &config, &control, &sender, || {
                    key(number, random.u64(..))
                })
            })
        });
        let threads = threads.collect();
        Self {
            control,
            acknowledged,
            threads,
        }
    }

    /// Lets all clients return to the nodes at which they started.
    pub(super) fn reset_nodes(&self) {
        self.control.resets.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the writes that were acknowledged since the last call.
    ///
    /// # Errors
    ///
    /// A client has stopped because of an unexpected response.
    pub(super) fn take_acknowledged(&mut self) -> anyhow::Result<Vec<AcknowledgedWrite>> {
        while let Some(finished) = self.threads.iter().position(JoinHandle::is_finished) {
            join(self.threads.swap_remove(finished))?;
        }
        Ok(self.acknowledged.try_iter().collect())
    }

    /// Stops all clients. Returns the writes that were acknowledged since the last call of
    /// [`Self::take_acknowledged`].
    pub(super) fn stop(mut self) -> anyhow::Result<Vec<AcknowledgedWrite>> {
        self.control.stopping.store(true, Ordering::Relaxed);
        self.threads.drain(..).try_for_each(join)?;
        Ok(self.acknowledged.try_iter().collect())
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.control.stopping.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // Errors are reported by `stop`.
            let _ = thread.join();
        }
    }
}

fn join(thread: JoinHandle<anyhow::Result<()>>) -> anyhow::Result<()> {
    let result = thread.join();
    result.map_err(|_| anyhow!("a client panicked"))?
}

/// Runs a client until it is stopped.
fn run(
    number: usize,
    config: &ClientConfig,
    control: &ClientControl,
    acknowledged: &mpsc::Sender<AcknowledgedWrite>,
    mut key: impl FnMut() -> u64,
) -> anyhow::Result<()> {
    let codec = Protocol::TrandbBare.codec(config.value_size);
    let mut client = Client {
        addresses: &config.addresses,
        node: number,
        stream: None,
        inbound: Vec::new(),
        codec: &*codec,
    };
    let mut resets = 0;
    loop {
        let current_resets = control.resets.load(Ordering::Relaxed);
        if current_resets != resets {
            resets = current_resets;
            client.stream = None;
            client.node = number;
        }
        let key = key();
        let start = Instant::now();
        loop {
            if control.stopping.load(Ordering::Relaxed) {
                return Ok(());
            }
            let last_attempt = Instant::now();
            if client.put(key)? {
                let write = AcknowledgedWrite {
                    key,
                    start,
                    last_attempt,
                    end: Instant::now(),
                };
                if acknowledged.send(write).is_err() {
                    return Ok(());
                }
                break;
            }
            client.stream = None;
            client.node += 1;
            sleep(RETRY_DELAY);
        }
        sleep(config.write_delay);
    }
}

struct Client<'a> {
    addresses: &'a [SocketAddr],
    /// Index of the current node in `addresses`, modulo their number.
    node: usize,
    stream: Option<TcpStream>,
    inbound: Vec<u8>,
    codec: &'a dyn Codec,
}

impl Client<'_> {
    /// Writes a key. Returns whether the write was acknowledged; otherwise its outcome is unknown.
    ///
    /// # Errors
    ///
    /// The response is neither a success nor a transient error.
    fn put(&mut self, key: u64) -> anyhow::Result<bool> {
        let request = Request {
            operation: Operation::Put,
            key,
        };
        let Ok(()) = self.send(request) else {
            return Ok(false);
        };
        self.inbound.clear();
        loop {
            if let Some(response) = self.codec.decode(request, &self.inbound)? {
                return match response.error {
                    None => Ok(true),
                    Some(ResponseError::Rejected(message)) if is_transient(&message) => Ok(false),
                    Some(error) => bail!("unexpected response to a write: {error}"),
                };
            }
            let mut buffer = [0; 4096];
            let stream = self.stream.as_mut().context("not connected")?;
            match stream.read(&mut buffer) {
                Ok(0) | Err(_) => return Ok(false),
                Ok(bytes) => self.inbound.extend_from_slice(&buffer[..bytes]),
            }
        }
    }

    fn send(&mut self, request: Request) -> std::io::Result<()> {
        let mut bytes = Vec::new();
        self.codec.encode(request, &mut bytes);
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => {
                let address = self.addresses[self.node % self.addresses.len()];
                let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
                stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
                none.insert(stream)
            }
        };
        stream.write_all(&bytes)
    }
}

/// Returns whether the status is 503 or 504, as during the failover of a shard.
fn is_transient(message: &str) -> bool {
    message.starts_with("503 ") || message.starts_with("504 ")
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Starts a server for one connection. It sends one of `responses` after each read, then closes
    /// the connection.
    fn server(responses: &'static [&'static str]) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            for response in responses {
                let mut buffer = [0; 4096];
                if stream.read(&mut buffer).unwrap_or(0) == 0 {
                    return;
                }
                let head = format!("HTTP/1.1 {response}\r\ncontent-length: 0\r\n\r\n");
                stream.write_all(head.as_bytes()).unwrap();
            }
        });
        address
    }

    fn clients(addresses: Vec<SocketAddr>) -> Clients {
        let config = ClientConfig {
            addresses,
            value_size: 20,
            write_delay: Duration::ZERO,
        };
        Clients::start(1, &config, |_, random| random % 10)
    }

    #[test]
    fn writes_are_retried_on_other_nodes() {
        let first = server(&["200 OK", "503 No"]);
        let second = server(&["504 No"]);
        let third = server(&["200 OK", "200 OK", "500 No"]);
        let clients = clients(vec![first, second, third]);
        let writes: Vec<AcknowledgedWrite> = clients.acknowledged.iter().take(3).collect();
        // The second write had three attempts.
        assert!(writes[1].latency() >= 2 * RETRY_DELAY, "{writes:?}");
        assert!(
            writes[1].last_attempt >= writes[1].start + 2 * RETRY_DELAY,
            "{writes:?}"
        );
        assert!(writes.iter().all(|write| write.last_attempt <= write.end));
    }

    #[test]
    fn unexpected_response_stops_the_client() {
        let mut clients = clients(vec![server(&["200 OK", "500 No"])]);
        let error = loop {
            match clients.take_acknowledged() {
                Ok(_) => std::thread::yield_now(),
                Err(error) => break error.to_string(),
            }
        };
        assert!(error.contains("500"), "{error}");
    }
}
