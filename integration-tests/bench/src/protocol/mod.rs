//! Codecs for the protocols of the measured servers.
//!
//! All servers are measured by the same load generator. Only the codec differs.
//!
//! Invariants:
//!
//! - Encoding copies prepared bytes and does not allocate, apart from growing the output buffer.
//!   The codecs for etcd and for the requests of TranDB's clients are the exception.
//! - Decoding consumes only complete responses. So the result does not depend on how the stream is
//!   split into reads.

pub mod client;
mod etcd_grpc;
mod etcd_json;
mod etcd_messages;
mod grpc;
mod http;
mod memcached;
mod prefix;
mod redis;
pub mod transactions;
pub(crate) mod transfers;

use std::sync::Arc;

use clap::ValueEnum;
use rustls::ClientConfig;

pub use self::http::CONSTANT_BODY;
pub(crate) use self::{
    etcd_grpc::EtcdGrpcCodec,
    http::{AdditionCodec, KeyValueCodec, parse_response},
    prefix::PrefixCodec,
};

use self::client::{Client, ClientCodec, Library};
use crate::workload::{KEY_BYTES, KeyPrefix, Request, Values, key_text};

/// A complete response at the front of a receive buffer.
#[derive(Debug, PartialEq, Eq)]
pub struct Response {
    /// Length in bytes.
    pub length: usize,
    /// `None` if this is the expected response.
    pub error: Option<ResponseError>,
}

/// The reason why a complete and well-formed response is not the expected one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseError {
    /// The server returned an error or an unexpected status. Contains the first line of its
    /// message.
    Rejected(String),
    /// The body is not the expected one. Contains its length in bytes.
    WrongValue(usize),
}

impl ResponseError {
    /// Returns whether the status is 503: the request had no effect and may be retried.
    pub fn is_unavailable(&self) -> bool {
        matches!(self, Self::Rejected(message) if message.starts_with("503 "))
    }
}

impl std::fmt::Display for ResponseError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Rejected(message) => write!(f, "rejected: {message}"),
            Self::WrongValue(length) => write!(f, "unexpected body of {length} bytes"),
        }
    }
}

/// Encodes requests, and decodes and checks responses.
pub trait Codec: Send + Sync {
    /// Appends the encoded `request` to `out`.
    fn encode(&self, request: Request, out: &mut Vec<u8>);

    /// Returns the client library that the codec imitates, if any.
    fn client(&self) -> Option<&Client> {
        None
    }

    /// Returns the number of the key by which a client routes `request`.
    fn first_key(&self, request: Request) -> u64 {
        request.key
    }

    /// Returns the TLS settings, if connections are encrypted.
    fn tls(&self) -> Option<Arc<ClientConfig>> {
        None
    }

    /// Returns the bytes that a client sends first on each connection.
    fn preface(&self) -> &[u8] {
        &[]
    }

    /// Appends the encoded `request` to `out`, for protocols that number the requests of a
    /// connection. `nth` starts at 0.
    fn encode_nth(&self, _nth: u64, request: Request, out: &mut Vec<u8>) {
        self.encode(request, out);
    }

    /// Returns the length of an unsolicited message at the front of `input`, or 0 if it is
    /// incomplete. Called only while no request is in flight.
    ///
    /// # Errors
    ///
    /// The protocol does not allow this message.
    fn unsolicited_length(&self, _input: &[u8]) -> anyhow::Result<usize> {
        anyhow::bail!("unsolicited response")
    }

    /// Decodes the response to `request` at the front of `input`. Returns `None` if it is
    /// incomplete.
    ///
    /// # Errors
    ///
    /// `input` violates the protocol. The connection is unusable afterwards.
    fn decode(&self, request: Request, input: &[u8]) -> anyhow::Result<Option<Response>>;
}

/// A protocol of the load generator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    /// TranDB: `get` and `put` of the Python client, with ids and receipts
    Trandb,
    /// TranDB: `get` and `put` of the JavaScript client, with ids and receipts
    TrandbJavascript,
    /// TranDB: bare GET and PUT of `/keys/{key}`, without ids
    TrandbBare,
    /// TranDB: bare requests with an `X-Request-Id` header, as sent by tracing proxies
    TrandbTraced,
    /// HTTP GET of `/` with a constant response of 128 bytes, without writes
    Constant,
    /// RESP, the protocol of Redis and Valkey: GET and SET
    Redis,
    /// The text protocol of memcached: get and set
    Memcached,
    /// webdis, an HTTP interface to Redis: GET `/GET/{key}.txt` and PUT `/SET/{key}`
    Webdis,
    /// The JSON gateway of etcd 3.4: POST `/v3/kv/range` and `/v3/kv/put`
    Etcd,
    /// gRPC, the protocol of etcd: `KV/Range` (linearizable) and `KV/Put`, without pipelining
    EtcdGrpc,
}

impl Protocol {
    /// Returns the protocol for writes that only prepare a measurement. They leave no outcomes in the server's memory.
    #[must_use]
    pub fn without_ids(self) -> Self {
        if matches!(self, Self::Trandb | Self::TrandbJavascript) {
            Self::TrandbBare
        } else {
            self
        }
    }

    /// Creates the codec for values of `value_size` bytes.
    pub fn codec(self, value_size: usize) -> Box<dyn Codec> {
        let values = Values::new(value_size);
        match self {
            Self::Trandb => Box::new(ClientCodec::new(Client::new(Library::Python), values)),
            Self::TrandbJavascript => {
                Box::new(ClientCodec::new(Client::new(Library::JavaScript), values))
            }
            Self::TrandbBare => Box::new(http::KeyValueCodec::trandb(values)),
            Self::TrandbTraced => Box::new(http::KeyValueCodec::trandb_with_header(
                values,
                "x-request-id: bench",
            )),
            Self::Webdis => Box::new(http::KeyValueCodec::webdis(values)),
            Self::Constant => Box::new(http::ConstantCodec),
            Self::Redis => Box::new(redis::RedisCodec::new(values)),
            Self::Memcached => Box::new(memcached::MemcachedCodec::new(values)),
            Self::Etcd => Box::new(etcd_json::EtcdJsonCodec::new(values)),
            Self::EtcdGrpc => Box::new(etcd_grpc::EtcdGrpcCodec::new(values)),
        }
    }
}

/// Returns the first line of a response, truncated and escaped for messages.
fn first_line(bytes: &[u8]) -> String {
    const BYTES_MAX: usize = 200;
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(BYTES_MAX)]);
    text.lines()
        .next()
        .unwrap_or_default()
        .escape_debug()
        .to_string()
}

/// Returns the position of `needle` in `bytes`.
pub(crate) fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    bytes
        .windows(needle.len())
        .position(|window| window == needle)
}

/// Returns whether `body` holds the keys of `prefix` with their values.
///
/// Only the size and both ends are checked: parsing 1,000 values would make the generator the bottleneck.
fn holds_prefix(body: &[u8], prefix: KeyPrefix, values: &Values) -> bool {
    let is_in = |key, from_end: bool| {
        let mut value = Vec::new();
        values.write(key, &mut value);
        [&key_text(key)[..], &value].into_iter().all(|part| {
            let mut windows = body.windows(part.len().max(1));
            let is_part = |window: &[u8]| window.starts_with(part);
            if from_end {
                windows.rev().any(is_part)
            } else {
                windows.any(is_part)
            }
        })
    };
    let keys = prefix.keys();
    body.len() as u64 >= KeyPrefix::KEYS * (KEY_BYTES + values.size()) as u64
        && is_in(keys.start, false)
        && is_in(keys.end - 1, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_needs_its_size_and_both_ends() {
        let values = Values::new(20);
        let holds = |keys: &mut dyn Iterator<Item = u64>| {
            let mut body = Vec::new();
            for key in keys {
                body.extend(key_text(key));
                values.write(key, &mut body);
            }
            holds_prefix(&body, KeyPrefix(2), &values)
        };
        assert!(holds(&mut (2000..3000)));
        assert!(!holds(&mut (1999..2999)));
        assert!(!holds(&mut (2001..3001)));
        assert!(!holds(&mut (2000..3000).filter(|key| *key != 2500)));
    }
}

#[cfg(test)]
mod testing {
    use super::{Codec, Response};
    use crate::workload::Request;

    /// Decodes a response, and checks that every incomplete prefix of it gives `None` and that
    /// later bytes do not affect the result.
    pub(super) fn decode_split(codec: &dyn Codec, request: Request, stream: &[u8]) -> Response {
        for end in 0..stream.len() {
            let partial = codec.decode(request, &stream[..end]).unwrap();
            assert_eq!(
                partial,
                None,
                "a response from the first {end} of {} bytes",
                stream.len()
            );
        }
        let response = codec
            .decode(request, stream)
            .unwrap()
            .expect("the response is complete");
        assert_eq!(response.length, stream.len());
        let followed = [stream, stream].concat();
        assert_eq!(
            codec.decode(request, &followed).unwrap().as_ref(),
            Some(&response)
        );
        response
    }
}
