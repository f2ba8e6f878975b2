//! Writes responses as text.

use std::{
    cell::Cell,
    time::{SystemTime, UNIX_EPOCH},
};

use http::{HeaderValue, Response};
use http_body::Body as _;
use trandb_common::{Ttl, Version};
use trandb_engine::VersionedValue;

use crate::ResponseBody;

/// The largest value that is copied into the output, in bytes. Larger ones are sent without a copy.
pub(super) const VALUE_BYTES_MAX: usize = 7 * 1024;

/// Upper bound of the bytes that one function of this module writes.
pub(super) const RESPONSE_BYTES_MAX: usize = VALUE_BYTES_MAX + 1024;

/// Additional headers of a response with a value.
const VALUE_HEADERS: &str =
    "content-type: application/octet-stream\r\nx-content-type-options: nosniff\r\n";

/// The headers of a response that concern its connection.
#[derive(Debug, Clone, Copy)]
pub(super) enum ConnectionHeaders<'a> {
    None,
    /// The connection persists, with this `Keep-Alive` header.
    KeepAlive(&'a HeaderValue),
    /// The server is shutting down.
    Close,
}

/// Writes a successful response with a value.
pub(super) fn write_value(
    output: &mut Vec<u8>,
    VersionedValue { value, version }: &VersionedValue,
    ttl: Option<Ttl>,
    connection: ConnectionHeaders<'_>,
) {
    let with_ttl = ttl.map(|ttl| format!("{VALUE_HEADERS}ttl: {ttl}\r\n"));
    let headers = with_ttl.as_deref().unwrap_or(VALUE_HEADERS);
    write_head(output, *version, headers, connection, value.len());
    output.extend_from_slice(value.as_bytes());
}

/// Writes the head of a successful response, with additional `headers`.
#[inline]
pub(super) fn write_head(
    output: &mut Vec<u8>,
    version: Version,
    headers: &str,
    connection: ConnectionHeaders<'_>,
    content_length: usize,
) {
    let mut buffer = [0; Version::TEXT_BYTES_MAX];
    let begin = version.write_text(&mut buffer);
    output.extend_from_slice(b"HTTP/1.1 200 OK\r\netag: \"");
    output.extend_from_slice(&buffer[begin..]);
    output.extend_from_slice(b"\"\r\ncache-control: no-store\r\n");
    output.extend_from_slice(headers.as_bytes());
    end_head(output, connection, content_length as u64);
}

/// Writes the head of a response of the regular path, as hyper would. Its body must have a known length.
pub(super) fn write_regular_head(
    output: &mut Vec<u8>,
    response: &Response<ResponseBody>,
    connection: ConnectionHeaders<'_>,
) {
    output.extend_from_slice(format!("HTTP/1.1 {}\r\n", response.status()).as_bytes());
    for (name, value) in response.headers() {
        for part in [name.as_ref(), &b": "[..], value.as_bytes(), b"\r\n"] {
            output.extend_from_slice(part);
        }
    }
    end_head(output, connection, response.body().size_hint().lower());
}

#[inline]
fn end_head(output: &mut Vec<u8>, connection: ConnectionHeaders<'_>, content_length: u64) {
    match connection {
        ConnectionHeaders::None => {}
        ConnectionHeaders::KeepAlive(keep_alive) => {
            output.extend_from_slice(b"connection: keep-alive\r\nkeep-alive: ");
            output.extend_from_slice(keep_alive.as_bytes());
            output.extend_from_slice(b"\r\n");
        }
        ConnectionHeaders::Close => output.extend_from_slice(b"connection: close\r\n"),
    }
    output.extend_from_slice(b"content-length: ");
    output.extend_from_slice(itoa::Buffer::new().format(content_length).as_bytes());
    output.extend_from_slice(b"\r\ndate: ");
    output.extend_from_slice(&http_date());
    output.extend_from_slice(b"\r\n\r\n");
}

/// The current time as a `Date` header. Each thread formats it once a second.
fn http_date() -> [u8; DATE_BYTES] {
    thread_local!(static CACHED: Cell<(u64, [u8; DATE_BYTES])> = const { Cell::new((u64::MAX, [0; DATE_BYTES])) });
    #[expect(clippy::disallowed_methods, reason = "responses carry the time")]
    let now = SystemTime::now();
    let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let (cached_second, mut date) = CACHED.get();
    if second != cached_second {
        // The length is constant up to the year 9999.
        let text = httpdate::fmt_http_date(now);
        date = text.as_bytes().try_into().unwrap_or(date);
        CACHED.set((second, date));
    }
    date
}

/// Length of a date such as `Sun, 06 Nov 1994 08:49:37 GMT`.
const DATE_BYTES: usize = 29;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_header_is_current() {
        let date = http_date();
        let date = std::str::from_utf8(&date).expect("text");
        let date = httpdate::parse_http_date(date).expect("a date");
        #[expect(
            clippy::disallowed_methods,
            reason = "the test compares with the clock"
        )]
        let since = SystemTime::now().duration_since(date).expect("not ahead");
        assert!(since.as_secs() < 60, "{since:?}");
    }
}
