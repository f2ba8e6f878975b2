//! gRPC: messages in HTTP/2 frames (RFC 9113).
//!
//! This is a small subset of HTTP/2. A connection has one request at a time, and its flow-control
//! window is opened only once. Request headers are not compressed, and response headers are not
//! decoded: a gRPC server sends a message only if the call succeeded.

use anyhow::bail;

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

/// Encodes the connection preface and the client's settings.
pub(super) fn encode_preface() -> Vec<u8> {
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
pub(super) fn encode_headers(path: &str) -> Vec<u8> {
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

/// Writes the call number `nth` of a connection, which starts at 0. `headers` come from [`encode_headers`].
pub(super) fn write_call(nth: u64, headers: &[u8], message: &[u8], out: &mut Vec<u8>) {
    let stream = u32::try_from(nth * 2 + 1).unwrap_or(u32::MAX);
    write_frame_header(headers.len(), HEADERS, END_HEADERS, stream, out);
    out.extend_from_slice(headers);
    let data_bytes = MESSAGE_PREFIX_BYTES + message.len();
    write_frame_header(data_bytes, DATA, END_STREAM, stream, out);
    out.push(0);
    out.extend(
        u32::try_from(message.len())
            .unwrap_or(u32::MAX)
            .to_be_bytes(),
    );
    out.extend_from_slice(message);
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

/// The response to a call.
pub(super) struct GrpcResponse {
    /// Length of all its frames in bytes, including control frames before and between them.
    pub(super) length: usize,
    data: Vec<u8>,
}

impl GrpcResponse {
    /// Returns the message, or `None` if the call has failed.
    pub(super) fn message(&self) -> Option<&[u8]> {
        self.data.get(MESSAGE_PREFIX_BYTES..)
    }
}

/// Parses the response at the front of `input`. Returns `None` if it is incomplete.
pub(super) fn parse_response(input: &[u8]) -> anyhow::Result<Option<GrpcResponse>> {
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
    let data = parts.concat();
    Ok(Some(GrpcResponse { length, data }))
}

/// Returns the length of the control frame at the front of `input`, or 0 if it is incomplete.
pub(super) fn control_frame_length(input: &[u8]) -> anyhow::Result<usize> {
    match Frame::parse(input) {
        None => Ok(0),
        Some(Frame {
            kind: DATA | HEADERS | RST_STREAM | GOAWAY,
            ..
        }) => bail!("unsolicited response"),
        Some(frame) => Ok(frame.length()),
    }
}

#[cfg(test)]
pub(super) mod testing {
    use super::*;

    pub(super) fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        write_frame_header(payload.len(), kind, flags, 1, &mut out);
        out.extend_from_slice(payload);
        out
    }

    /// Encodes a response: settings, headers, the message and trailers.
    pub(crate) fn response(message: &[u8]) -> Vec<u8> {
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

    /// Encodes a response that has only a status.
    pub(crate) fn rejection() -> Vec<u8> {
        frame(HEADERS, END_HEADERS | END_STREAM, b"grpc-status: 14")
    }
}

#[cfg(test)]
mod tests {
    use super::{
        testing::{frame, response},
        *,
    };
    use crate::protocol::find;

    #[test]
    fn each_call_has_its_own_stream() {
        let mut out = Vec::new();
        write_call(
            3,
            &encode_headers("/etcdserverpb.KV/Put"),
            b"message",
            &mut out,
        );
        let headers = Frame::parse(&out).unwrap();
        assert_eq!((headers.kind, headers.flags), (HEADERS, END_HEADERS));
        assert!(find(headers.payload, b"\x04\x14/etcdserverpb.KV/Put").is_some());
        let data = Frame::parse(&out[headers.length()..]).unwrap();
        assert_eq!((data.kind, data.flags), (DATA, END_STREAM));
        assert_eq!(data.payload, b"\0\0\0\0\x07message");
        assert_eq!(out.len(), headers.length() + data.length());
        assert_eq!(out[5..9], [0, 0, 0, 7]);
    }

    #[test]
    fn only_control_frames_may_be_unsolicited() {
        let window = frame(WINDOW_UPDATE, 0, &[0, 0, 1, 0]);
        assert_eq!(control_frame_length(&window).unwrap(), window.len());
        assert_eq!(control_frame_length(&window[..9]).unwrap(), 0);
        assert!(control_frame_length(&response(b"x")[9..]).is_err());
        assert!(parse_response(&frame(GOAWAY, 0, b"")).is_err());
    }
}
