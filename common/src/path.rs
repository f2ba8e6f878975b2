//! Percent-encoding of keys in paths, as a single segment.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::{InvalidKey, Key, limits::KEY_PATH_BYTES_MAX};

/// The path that contains the keys.
pub const KEYS: &str = "/keys";

/// Everything except RFC 3986's unreserved characters is encoded, so that proxies have nothing to
/// normalize.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The path of a key: `/keys/` and the percent-encoded key.
pub fn of_key(key: &Key) -> String {
    format!("{KEYS}/{}", encode(key.as_str()))
}

/// Percent-encodes `text` as a path segment or query value.
pub fn encode(text: &str) -> impl std::fmt::Display + '_ {
    utf8_percent_encode(text, ENCODED)
}

/// Decodes a raw path segment into a key. Decodes once; `+` stays a plus.
///
/// The caller must split the *raw* path, because `%2F` belongs to the key while `/` separates
/// segments.
pub fn decode_key(segment: &str) -> Result<Key, InvalidKey> {
    if segment.len() > KEY_PATH_BYTES_MAX {
        return Err(InvalidKey::TooLong {
            actual: decoded_length(segment),
        });
    }
    Key::new(&decode(segment)?)
}

/// Percent-decodes `text` once. `+` stays a plus, as in a path.
pub fn decode(text: &str) -> Result<Cow<'_, str>, InvalidKey> {
    if !contains(text, b'%') {
        return Ok(Cow::Borrowed(text));
    }
    // The library passes malformed escapes through. They are rejected, since a proxy might read
    // them as another key.
    if text
        .split('%')
        .skip(1)
        .any(|rest| !starts_with_two_hex_digits(rest.as_bytes()))
    {
        return Err(InvalidKey::BadEscape);
    }
    percent_decode_str(text)
        .decode_utf8()
        .map_err(|_| InvalidKey::NotUtf8)
}

/// Whether `text` contains the ASCII character `wanted`.
///
/// Usually it does not, so the loop has no early return: the compiler can then compare many bytes
/// at once.
pub fn contains(text: &str, wanted: u8) -> bool {
    let mut found = false;
    for byte in text.bytes() {
        found |= byte == wanted;
    }
    found
}

fn starts_with_two_hex_digits(rest: &[u8]) -> bool {
    matches!(rest, [a, b, ..] if a.is_ascii_hexdigit() && b.is_ascii_hexdigit())
}

/// The length of a segment after decoding, for the error message.
fn decoded_length(segment: &str) -> usize {
    percent_decode_str(segment).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Key {
        Key::new(text).expect("legal")
    }

    #[test]
    fn reserved_characters_are_encoded() {
        assert_eq!(
            of_key(&key("a/b c+d%é~._-")),
            "/keys/a%2Fb%20c%2Bd%25%C3%A9~._-"
        );
        assert_eq!(of_key(&key("\0\n?#\"")), "/keys/%00%0A%3F%23%22");
    }

    #[test]
    fn contains_finds_every_position() {
        let text = "x".repeat(100);
        assert!(!contains(&text, b'%'));
        assert!(!contains("", b'%'));
        for at in 0..text.len() {
            let mut text = text.clone();
            text.replace_range(at..=at, "%");
            assert!(contains(&text, b'%'), "{at}");
        }
    }

    #[test]
    fn decoding_happens_once() {
        assert_eq!(decode_key("a%252Fb"), Ok(key("a%2Fb")));
        assert_eq!(decode_key("a%2Fb"), Ok(key("a/b")));
        assert_eq!(decode_key("a%2fb"), Ok(key("a/b")));
    }

    #[test]
    fn plus_sign_is_not_decoded() {
        assert_eq!(decode_key("a+b"), Ok(key("a+b")));
    }

    #[test]
    fn malformed_escapes_are_refused() {
        for segment in ["%", "a%", "%4", "%zz", "%4z", "%%41", "a%2"] {
            assert_eq!(decode_key(segment), Err(InvalidKey::BadEscape), "{segment}");
        }
    }

    #[test]
    fn invalid_utf8_is_refused() {
        // Incomplete, overlong, and a surrogate half.
        for segment in ["%FF", "%C3", "%C0%AF", "%ED%A0%80"] {
            assert_eq!(decode_key(segment), Err(InvalidKey::NotUtf8), "{segment}");
        }
    }

    #[test]
    fn encoded_dot_segments_and_the_empty_key_are_refused() {
        for (segment, why) in [
            ("", InvalidKey::Empty),
            ("%2E", InvalidKey::DotSegment),
            ("%2e.", InvalidKey::DotSegment),
            ("..", InvalidKey::DotSegment),
        ] {
            assert_eq!(decode_key(segment), Err(why), "{segment}");
        }
    }

    #[test]
    fn length_limit_applies_after_decoding() {
        assert!(decode_key(&"%61".repeat(1024)).is_ok());
        for segment in ["%61".repeat(1025), "a".repeat(1025)] {
            assert_eq!(
                decode_key(&segment),
                Err(InvalidKey::TooLong { actual: 1025 })
            );
        }
    }
}
