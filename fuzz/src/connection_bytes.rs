//! Arbitrary bytes on a connection, at any pace. The connection ends, every response is
//! well-formed, and every write was acknowledged. The responses are the same with and without the
//! fast path.

use std::{collections::BTreeSet, num::NonZeroU16, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header};
use http_body_util::Full;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::Instant,
};
use trandb_server::connection::{Settings, serve_stream};

use super::{BODY_TIMEOUT, CONNECTIONS_MAX, response::CheckedResponse};

/// In the input: send everything before the mark, then pause for [`PAUSE`].
const PAUSE_MARK: u8 = 0xfe;
/// In the input: send everything before the mark in a separate write.
const SPLIT_MARK: u8 = 0xfd;
const PAUSE: Duration = Duration::from_secs(7);
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSES_MAX: u32 = 200;

/// The marks cannot occur in a request, which keeps inputs readable.
pub fn connection_bytes(data: &[u8]) {
    // There is one piece more than pauses.
    let pieces = data.split(|byte| *byte == PAUSE_MARK).count();
    // A watch never ends.
    if pieces > PAUSES_MAX as usize || data.windows(6).any(|bytes| bytes == b"/watch") {
        return;
    }
    let with_fast_path = serve(data, true);
    let without_fast_path = serve(data, false);
    assert!(
        with_fast_path == without_fast_path,
        "with the fast path: {}\nwithout it: {}",
        with_fast_path.escape_ascii(),
        without_fast_path.escape_ascii()
    );
}

/// Sends `data` to a new server and returns its responses, without those parts that may vary.
fn serve(data: &[u8], fast_path: bool) -> Vec<u8> {
    super::run(async {
        let app = super::app(NonZeroU16::MIN, 1 << 20);
        let settings = Settings {
            connections_max: CONNECTIONS_MAX,
            allowed_hosts: Vec::new(),
            header_timeout: HEADER_TIMEOUT,
            write_timeout: HEADER_TIMEOUT,
            drain_delay: Duration::ZERO,
            drain_timeout: HEADER_TIMEOUT,
            fast_path,
        };
        // Smaller than most responses, so that some have to wait for the client.
        let (client, server) = tokio::io::duplex(512);
        let (mut from_server, mut to_server) = tokio::io::split(client);
        let write = async {
            for piece in data.split_inclusive(|b| [PAUSE_MARK, SPLIT_MARK].contains(b)) {
                let (mark, bytes) = match piece.split_last() {
                    Some((&mark @ (PAUSE_MARK | SPLIT_MARK), bytes)) => (mark, bytes),
                    _ => (0, piece),
                };
                // The server may have closed the connection for a good reason.
                if to_server.write_all(bytes).await.is_err() {
                    return;
                }
                match mark {
                    PAUSE_MARK => tokio::time::sleep(PAUSE).await,
                    _ => tokio::task::yield_now().await,
                }
            }
            let _ = to_server.shutdown().await;
        };
        let mut output = Vec::new();
        let read = from_server.read_to_end(&mut output);
        let begun = Instant::now();
        let serve = serve_stream(server, app.clone(), &settings);
        let (_, read, ()) = tokio::join!(serve, read, write);
        read.expect("an orderly end of the connection");
        let longest = PAUSE * PAUSES_MAX + BODY_TIMEOUT + HEADER_TIMEOUT;
        assert!(
            begun.elapsed() < longest,
            "the connection stays open for too long"
        );
        assert_eq!(app.in_flight().used(), 0, "no bytes are in flight");

        let written = count_earlier_writes(&app).await;
        if is_parseable_alone(data) {
            let responses = responses(&output);
            // An expiry takes a version too.
            let expiries = data
                .windows(4)
                .filter(|bytes| bytes.eq_ignore_ascii_case(b"ttl:"))
                .count() as u64;
            let done = responses
                .iter()
                .filter(|status| [200, 204].contains(*status));
            assert!(
                written <= done.count() as u64 + expiries,
                "{written} writes happened, but the responses are {responses:?}"
            );
        }
        without_final_refusal(without_dates(output))
    })
}

/// Removes the final 400: whether invalid HTTP is answered or cut off depends on how it was split.
fn without_final_refusal(mut responses: Vec<u8>) -> Vec<u8> {
    const REFUSAL: &[u8] =
        b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 0\r\ndate: -----------------------------\r\n\r\n";
    if responses.ends_with(REFUSAL) {
        responses.truncate(responses.len() - REFUSAL.len());
    }
    responses
}

/// Masks the dates, because two runs may fall into different seconds.
fn without_dates(mut responses: Vec<u8>) -> Vec<u8> {
    const FIELD: &[u8] = b"\r\ndate: ";
    const DATE_BYTES: usize = "Sun, 06 Nov 1994 08:49:37 GMT".len();
    for at in FIELD.len()..responses.len().saturating_sub(DATE_BYTES) {
        if responses[..at].ends_with(FIELD) {
            responses[at..at + DATE_BYTES].fill(b'-');
        }
    }
    responses
}

/// The number of earlier writes, derived from the version of a new one.
async fn count_earlier_writes(app: &trandb_server::App<trandb_server::LocalShards>) -> u64 {
    let mut request = Request::new(Full::new(Bytes::from_static(b"value")));
    *request.method_mut() = Method::PUT;
    *request.uri_mut() = http::Uri::from_static("/keys/afterwards");
    let response = CheckedResponse::from_response(&Method::PUT, app.handle(request).await).await;
    assert_eq!(
        response.status, 200,
        "the server still serves: {response:?}"
    );
    response.version().expect("a version").counter - 1
}

/// The statuses of all responses, in order. Checks each response.
fn responses(mut output: &[u8]) -> Vec<u16> {
    let mut statuses = Vec::new();
    while !output.is_empty() {
        let mut fields = [httparse::EMPTY_HEADER; 32];
        let mut head = httparse::Response::new(&mut fields);
        let length = match head.parse(output) {
            Ok(httparse::Status::Complete(length)) => length,
            other => panic!("{other:?}: {}", output.escape_ascii()),
        };
        let status = head.code.and_then(|code| StatusCode::from_u16(code).ok());
        let status = status.expect("a status");
        let headers: HeaderMap = head.headers.iter().map(field).collect();
        output = &output[length..];
        let bodiless = status.is_informational() || [204, 304].contains(&status.as_u16());
        let body_length = if bodiless { 0 } else { body_length(&headers) };
        let (body, rest) = output.split_at_checked(body_length).expect("a whole body");
        output = rest;
        if is_from_http_library(status, &headers) {
            assert!(output.is_empty(), "the connection ends after invalid HTTP");
        } else if !status.is_informational() {
            CheckedResponse::check(&Method::GET, status, headers, Bytes::copy_from_slice(body));
        }
        statuses.push(status.as_u16());
    }
    statuses
}

/// Whether the response comes from the HTTP library, which refuses malformed requests without a
/// problem body.
fn is_from_http_library(status: StatusCode, headers: &HeaderMap) -> bool {
    let known = BTreeSet::from([400, 414, 431]);
    known.contains(&status.as_u16()) && !headers.contains_key(header::CONTENT_TYPE)
}

fn field(field: &httparse::Header<'_>) -> (HeaderName, HeaderValue) {
    let name = field.name.parse().expect("a name");
    (name, HeaderValue::from_bytes(field.value).expect("a value"))
}

fn body_length(headers: &HeaderMap) -> usize {
    let length = headers
        .get(header::CONTENT_LENGTH)
        .expect("every response has a length");
    length
        .to_str()
        .ok()
        .and_then(|text| text.parse().ok())
        .expect("a number")
}

/// Whether the responses can be parsed without knowledge of the requests.
fn is_parseable_alone(data: &[u8]) -> bool {
    let is_mark = |byte: &u8| [PAUSE_MARK, SPLIT_MARK].contains(byte);
    let sent: Vec<u8> = data.iter().copied().filter(|byte| !is_mark(byte)).collect();
    let contains = |word: &[u8]| {
        let mut windows = sent.windows(word.len());
        windows.any(|window| window.eq_ignore_ascii_case(word))
    };
    // A response to HEAD announces a body that does not follow.
    !contains(b"HEAD")
}
