//! A keep-alive connection with pipelined requests.
//!
//! Responses arrive in the order of the requests, so a response belongs to the oldest pending
//! request.
//!
//! A client's batch of receipts follows the response that fills it. The batch takes time, but counts as no request.

use std::{
    collections::VecDeque,
    io::{ErrorKind, Read, Write},
    net::SocketAddr,
    time::Instant,
};

use anyhow::{Context, bail, ensure};
use mio::{Interest, Registry, Token};

use super::{result::Counters, stream::Stream};
use crate::{
    protocol::{Codec, parse_response},
    workload::Request,
};

/// Initial size of the receive buffer.
const INBOUND_BYTES: usize = 64 * 1024;

/// Maximum size of the receive buffer. The largest response is a value of 4 MiB in base64, with
/// headers.
const INBOUND_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A request without a response.
struct PendingRequest {
    /// `None` for a batch of receipts.
    request: Option<Request>,
    /// Start of the latency measurement.
    start: Instant,
}

pub(super) struct Connection {
    stream: Stream,
    outbound: Vec<u8>,
    /// Number of bytes of `outbound` that were sent.
    sent: usize,
    inbound: Vec<u8>,
    /// Number of bytes of `inbound` that were received.
    received: usize,
    pending: VecDeque<PendingRequest>,
    /// Number of requests so far.
    request_count: u64,
}

impl Connection {
    /// Connects, and registers the connection for events with `token`. Blocks until it is
    /// established.
    pub(super) fn open(
        address: SocketAddr,
        codec: &dyn Codec,
        registry: &Registry,
        token: Token,
    ) -> anyhow::Result<Self> {
        let mut stream = Stream::connect(address, codec.tls())
            .with_context(|| format!("cannot connect to {address}"))?;
        registry.register(
            &mut stream.socket,
            token,
            Interest::READABLE | Interest::WRITABLE,
        )?;
        Ok(Self {
            stream,
            outbound: codec.preface().to_vec(),
            sent: 0,
            inbound: vec![0; INBOUND_BYTES],
            received: 0,
            pending: VecDeque::new(),
            request_count: 0,
        })
    }

    /// Returns the number of requests without a response.
    pub(super) fn in_flight(&self) -> usize {
        self.pending.len()
    }

    /// Queues a request for [`Self::flush`]. Its latency is measured from `start`.
    pub(super) fn push(&mut self, request: Request, start: Instant, codec: &dyn Codec) {
        codec.encode_nth(self.request_count, request, &mut self.outbound);
        self.request_count += 1;
        self.pending.push_back(PendingRequest {
            request: Some(request),
            start,
        });
    }

    /// Sends queued bytes until the socket would block.
    pub(super) fn flush(&mut self) -> anyhow::Result<()> {
        while self.sent < self.outbound.len() {
            match self.stream.write(&self.outbound[self.sent..]) {
                Ok(bytes) => self.sent += bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error).context("cannot send"),
            }
        }
        self.outbound.clear();
        self.sent = 0;
        self.stream.flush().context("cannot send")
    }

    /// Receives bytes and counts the responses in them.
    ///
    /// `is_closed` states that the server has closed the connection. This is an error once all
    /// bytes before it are read.
    pub(super) fn receive(
        &mut self,
        is_closed: bool,
        codec: &dyn Codec,
        counters: &mut Counters,
    ) -> anyhow::Result<()> {
        loop {
            if self.received == self.inbound.len() {
                if self.received >= INBOUND_BYTES_MAX {
                    bail!("a response exceeds {INBOUND_BYTES_MAX} bytes");
                }
                self.inbound.resize(self.received * 2, 0);
            }
            match self.stream.read(&mut self.inbound[self.received..]) {
                Ok(0) if self.pending.is_empty() => bail!("the server closed a connection"),
                Ok(0) => bail!("the server closed a connection with requests in flight"),
                Ok(bytes) => self.received += bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error).context("cannot receive"),
            }
            let has_room = self.received < self.inbound.len();
            self.decode_responses(codec, counters)?;
            // A read that did not fill the buffer has emptied the socket, so the next read would
            // only return `WouldBlock`. New bytes cause a new event. A close that was already
            // reported does not, so it has to be read now.
            if has_room
                && !is_closed
                && (self.stream.short_read_is_last() || self.pending.is_empty())
            {
                return Ok(());
            }
        }
    }

    fn decode_responses(
        &mut self,
        codec: &dyn Codec,
        counters: &mut Counters,
    ) -> anyhow::Result<()> {
        let now = Instant::now();
        let mut start = 0;
        while start < self.received {
            let bytes = &self.inbound[start..self.received];
            let Some(oldest) = self.pending.front() else {
                match codec.unsolicited_length(bytes)? {
                    0 => break,
                    length => start += length,
                }
                continue;
            };
            let Some(request) = oldest.request else {
                let Some(response) = parse_response(bytes)? else {
                    break;
                };
                let text = String::from_utf8_lossy(response.body);
                ensure!(response.status == 200, "receipts were refused: {text}");
                start += response.length;
                self.pending.pop_front();
                continue;
            };
            let Some(response) = codec.decode(request, bytes)? else {
                break;
            };
            start += response.length;
            counters.count(
                request,
                response.error,
                now.saturating_duration_since(oldest.start),
            );
            self.pending.pop_front();
        }
        self.inbound.copy_within(start..self.received, 0);
        self.received -= start;
        if codec
            .client()
            .is_some_and(|client| client.acknowledge(&mut self.outbound))
        {
            self.pending.push_back(PendingRequest {
                request: None,
                start: now,
            });
            self.flush()?;
        }
        Ok(())
    }
}
