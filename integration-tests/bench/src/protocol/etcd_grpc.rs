//! The codec for gRPC, the protocol of etcd: protobuf messages in HTTP/2 frames (RFC 9113).
//!
//! This is a small subset of HTTP/2. A connection has one request at a time, and its flow-control
//! window is opened only once. Request headers are not compressed, and response headers are not
//! decoded: a gRPC server sends a message only if the call succeeded.

use anyhow::bail;

use super::{Codec, Response, ResponseError, find, holds_prefix};
use crate::workload::{KeyPrefix, Operation, Request, Values, key_text};

const FRAME_HEADER_BYTES: usize = 9;

// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

// Frame flags.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// Flow-control window of a connection in bytes, enough for about 10 million responses.
const WINDOW_BYTES: u32 = 0x7000_0000;

/// The setting `SETTINGS_INITIAL_WINDOW_SIZE`.
const INITIAL_WINDOW_SIZE: u16 = 4;

/// Size of the prefix of a gRPC message: a compression flag and the length.
const MESSAGE_PREFIX_BYTES: usize = 5;

pub(crate) struct EtcdGrpcCodec {
    values: Values,
    /// Whether the key of a request is the number of a [`KeyPrefix`].
    reads_prefixes: bool,
    preface: Vec<u8>,
    range_headers: Vec<u8>,
    put_headers: Vec<u8>,
}

impl EtcdGrpcCodec {
    pub(super) fn new(values: Values) -> Self {
        Self {
            values,
            reads_prefixes: false,
            preface: encode_preface(),
            range_headers: encode_headers("/etcdserverpb.KV/Range"),
            put_headers: encode_headers("/etcdserverpb.KV/Put"),
        }
    }

    /// Creates the codec that reads a [`KeyPrefix`] with its values.
    pub(crate) fn for_prefixes(values: Values) -> Self {
        Self {
            reads_prefixes: true,
            ..Self::new(values)
        }
    }

    /// Encodes the value of `key` like etcd's responses do: in field 5.
    fn encode_value_field(&self, key: u64) -> Vec<u8> {
        let mut field = Vec::with_capacity(self.values.size() + 8);
        write_field_prefix(5, self.values.size(), &mut field);
        self.values.write(key, &mut field);
        field
    }
}

/// Encodes the connection preface and the client's settings.
fn encode_preface() -> Vec<u8> {
    let mut out = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    write_frame_header(6, SETTINGS, 0, 0, &mut out);
    out.extend_from_slice(&INITIAL_WINDOW_SIZE.to_be_bytes());
    out.extend_from_slice(&WINDOW_BYTES.to_be_bytes());
    // Acknowledges the server's settings in advance. They do not affect such small requests.
    write_frame_header(0, SETTINGS, ACK, 0, &mut out);
    write_frame_header(4, WINDOW_UPDATE, 0, 0, &mut out);
    out.extend_from_slice(&WINDOW_BYTES.to_be_bytes());
    out
}

fn write_frame_header(length: usize, kind: u8, flags: u8, stream: u32, out: &mut Vec<u8>) {
    let length = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    out.extend_from_slice(&length[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
}

/// Encodes request headers in HPACK (RFC 7541), without adding entries to the server's dynamic
/// table.
fn encode_headers(path: &str) -> Vec<u8> {
    // Entries of the static table: `:method: POST` and `:scheme: http`.
    const POST: u8 = 0x80 | 3;
    const HTTP: u8 = 0x80 | 6;
    // Names from the static table. The index of `content-type`, 31, takes two bytes: 15 and 16.
    const PATH: u8 = 4;
    const AUTHORITY: u8 = 1;
    const CONTENT_TYPE: [u8; 2] = [15, 16];
    let mut block = vec![POST, HTTP];
    let push_text = |text: &str, block: &mut Vec<u8>| {
        block.push(u8::try_from(text.len()).unwrap_or(u8::MAX));
        block.extend_from_slice(text.as_bytes());
    };
    block.push(PATH);
    push_text(path, &mut block);
    block.push(AUTHORITY);
    push_text("bench", &mut block);
    block.extend_from_slice(&CONTENT_TYPE);
    push_text("application/grpc", &mut block);
    block.push(0);
    push_text("te", &mut block);
    push_text("trailers", &mut block);
    block
}

/// Writes the tag and the length of a protobuf field of type `bytes`.
fn write_field_prefix(number: u8, length: usize, out: &mut Vec<u8>) {
    const LENGTH_DELIMITED: u8 = 2;
    out.push(number << 3 | LENGTH_DELIMITED);
    let mut rest = length;
    while rest >= 0x80 {
        out.push(0x80 | u8::try_from(rest & 0x7f).unwrap_or_default());
        rest >>= 7;
    }
    out.push(u8::try_from(rest).unwrap_or_default());
}

/// An HTTP/2 frame.
struct Frame<'a> {
    kind: u8,
    flags: u8,
    payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Parses the frame at the front of `input`. Returns `None` if it is incomplete.
    fn parse(input: &'a [u8]) -> Option<Self> {
        let head = input.first_chunk::<FRAME_HEADER_BYTES>()?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let end = FRAME_HEADER_BYTES + usize::try_from(length).ok()?;
        Some(Self {
            kind: head[3],
            flags: head[4],
            payload: input.get(FRAME_HEADER_BYTES..end)?,
        })
    }

    fn length(&self) -> usize {
        FRAME_HEADER_BYTES + self.payload.len()
    }

    /// Returns whether this is the last frame of a response.
    fn ends_stream(&self) -> bool {
        match self.kind {
            DATA | HEADERS => self.flags & END_STREAM != 0,
            RST_STREAM => true,
            _ => false,
        }
    }
}

impl Codec for EtcdGrpcCodec {
    fn preface(&self) -> &[u8] {
        &self.preface
    }

    fn encode(&self, request: Request, out: &mut Vec<u8>) {
        self.encode_nth(0, request, out);
    }

    fn encode_nth(&self, nth: u64, request: Request, out: &mut Vec<u8>) {
        let stream = u32::try_from(nth * 2 + 1).unwrap_or(u32::MAX);
        let headers = match request.operation {
            Operation::Get => &self.range_headers,
            Operation::Put => &self.put_headers,
        };
        write_frame_header(headers.len(), HEADERS, END_HEADERS, stream, out);
        out.extend_from_slice(headers);

        let mut message = vec![0; MESSAGE_PREFIX_BYTES];
        let mut write_key = |field, key| {
            let key = key_text(key);
            write_field_prefix(field, key.len(), &mut message);
            message.extend_from_slice(&key);
        };
        if self.reads_prefixes {
            let keys = KeyPrefix(request.key).keys();
            write_key(1, keys.start);
            write_key(2, keys.end);
        } else {
            write_key(1, request.key);
        }
        if request.operation == Operation::Put {
            write_field_prefix(2, self.values.size(), &mut message);
            self.values.write(request.key, &mut message);
        }
        let length = u32::try_from(message.len() - MESSAGE_PREFIX_BYTES).unwrap_or(u32::MAX);
        message[1..MESSAGE_PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
        write_frame_header(message.len(), DATA, END_STREAM, stream, out);
        out.extend_from_slice(&message);
    }

    fn unsolicited_length(&self, input: &[u8]) -> anyhow::Result<usize> {
        match Frame::parse(input) {
            None => Ok(0),
            Some(Frame {
                kind: DATA | HEADERS | RST_STREAM | GOAWAY,
                ..
            }) => bail!("unsolicited response"),
            Some(frame) => Ok(frame.length()),
        }
    }

    fn decode(&self, request: Request, input: &[u8]) -> anyhow::Result<Option<Response>> {
        let mut length = 0;
        // Joined only when the response is complete: a large one arrives in many reads.
        let mut parts = Vec::new();
        loop {
            let Some(frame) = Frame::parse(&input[length..]) else {
                return Ok(None);
            };
            length += frame.length();
            match frame.kind {
                DATA => parts.push(frame.payload),
                GOAWAY => bail!("the server closes the connection (GOAWAY)"),
                _ => {}
            }
            if frame.ends_stream() {
                break;
            }
        }
        let message = parts.concat();
        let is_correct = |message: &[u8]| match request.operation {
            Operation::Get if self.reads_prefixes => {
                holds_prefix(message, KeyPrefix(request.key), &self.values)
            }
            Operation::Get => find(message, &self.encode_value_field(request.key)).is_some(),
            // Every response starts with field 1, its header.
            Operation::Put => message.first() == Some(&(1 << 3 | 2)),
        };
        let error = match message.get(MESSAGE_PREFIX_BYTES..) {
            None => Some(ResponseError::Rejected(
                "no message, only a status".to_owned(),
            )),
            Some(message) if is_correct(message) => None,
            Some(message) => Some(ResponseError::WrongValue(message.len())),
        };
        Ok(Some(Response { length, error }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::decode_split;

    const GET: Request = Request {
        operation: Operation::Get,
        key: 7,
    };
    const PUT: Request = Request {
        operation: Operation::Put,
        key: 7,
    };

    fn codec() -> EtcdGrpcCodec {
        EtcdGrpcCodec::new(Values::new(18))
    }

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        write_frame_header(payload.len(), kind, flags, 1, &mut out);
        out.extend_from_slice(payload);
        out
    }

    /// Encodes a response: settings, headers, the message and trailers.
    fn response(message: &[u8]) -> Vec<u8> {
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let message = [&[0], &length[..], message].concat();
        [
            frame(SETTINGS, 0, &[]),
            frame(HEADERS, END_HEADERS, b"compressed"),
            frame(DATA, 0, &message),
            frame(HEADERS, END_HEADERS | END_STREAM, b"compressed"),
        ]
        .concat()
    }

    #[test]
    fn each_request_has_its_own_stream() {
        let mut out = Vec::new();
        codec().encode_nth(3, PUT, &mut out);
        let headers = Frame::parse(&out).unwrap();
        assert_eq!((headers.kind, headers.flags), (HEADERS, END_HEADERS));
        assert!(find(headers.payload, b"\x04\x14/etcdserverpb.KV/Put").is_some());
        let data = Frame::parse(&out[headers.length()..]).unwrap();
        assert_eq!((data.kind, data.flags), (DATA, END_STREAM));
        assert_eq!(
            data.payload,
            b"\0\0\0\0\x26\x0a\x10k000000000000007\x12\x12k000000000000007vv"
        );
        assert_eq!(out.len(), headers.length() + data.length());
        assert_eq!(out[5..9], [0, 0, 0, 7]);
    }

    #[test]
    fn responses_are_checked() {
        let value = response(b"\x0a\x01?\x12\x99\x2a\x12k000000000000007vv\x20\x01");
        assert_eq!(decode_split(&codec(), GET, &value).error, None);
        let other = response(b"\x0a\x01?\x12\x99\x2a\x12k000000000000008vv\x20\x01");
        let error = decode_split(&codec(), GET, &other).error;
        assert_eq!(error, Some(ResponseError::WrongValue(27)));
        assert_eq!(decode_split(&codec(), PUT, &other).error, None);
        let nothing = response(b"");
        let error = decode_split(&codec(), PUT, &nothing).error;
        assert_eq!(error, Some(ResponseError::WrongValue(0)));
    }

    #[test]
    fn status_without_message_is_a_rejection() {
        let rejection = frame(HEADERS, END_HEADERS | END_STREAM, b"grpc-status: 14");
        let error = decode_split(&codec(), GET, &rejection).error;
        assert!(
            matches!(error, Some(ResponseError::Rejected(_))),
            "{error:?}"
        );
    }

    #[test]
    fn only_control_frames_may_be_unsolicited() {
        let window = frame(WINDOW_UPDATE, 0, &[0, 0, 1, 0]);
        assert_eq!(codec().unsolicited_length(&window).unwrap(), window.len());
        assert_eq!(codec().unsolicited_length(&window[..9]).unwrap(), 0);
        assert!(codec().unsolicited_length(&response(b"x")[9..]).is_err());
        assert!(codec().decode(GET, &frame(GOAWAY, 0, b"")).is_err());
    }
}
