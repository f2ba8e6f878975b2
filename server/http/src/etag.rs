//! Versions as entity tags.

use http::HeaderValue;
use trandb_common::Version;

/// A version as a strong entity tag.
pub fn etag(version: Version) -> HeaderValue {
    let mut room = [b'"'; Version::TEXT_BYTES_MAX + 2];
    let end = room.len() - 1;
    let begin = version.write_text(&mut room[1..end]);
    room[begin] = b'"';
    // Hexadecimal digits are always a valid header value.
    HeaderValue::from_bytes(&room[begin..]).unwrap_or(HeaderValue::from_static("\"\""))
}
