//! JSON request bodies. JSON between systems is UTF-8 (RFC 8259, section 8.1).

use std::{str, time::Duration};

use serde::de::DeserializeOwned;
use trandb_common::{ErrorCode, Ttl, limits::SMALL_BODY_BYTES_MAX};

use crate::rejection::Rejection;

/// Parses the options of a request. An empty body leaves them at their defaults. `example` shows a valid one.
pub fn options<T: Default + DeserializeOwned>(body: &[u8], example: &str) -> Result<T, Rejection> {
    if body.trim_ascii().is_empty() {
        return Ok(T::default());
    }
    let parse = |text: &str| {
        // A struct would also accept the list of its fields.
        if !text.trim_start().starts_with('{') {
            return Err("it is no object".to_owned());
        }
        serde_json::from_str(text).map_err(|error| error.to_string())
    };
    decode_utf8(body)
        .map_err(str::to_owned)
        .and_then(parse)
        .map_err(|error| {
            let detail =
                format!("The body must be like {example}: {error}. This request changed nothing.");
            Rejection::new(ErrorCode::MalformedBody, detail)
        })
}

/// Checks the `ttl` among the options of a request.
pub fn ttl_option(ttl: Option<Ttl>, default: Duration, most: Duration) -> Result<Ttl, Rejection> {
    let ttl = ttl.unwrap_or(Ttl::rounded_up(default));
    if Duration::from(ttl) <= most {
        return Ok(ttl);
    }
    let detail = format!(
        "`ttl` must be from 1 to {} seconds. This request changed nothing.",
        most.as_secs()
    );
    Err(Rejection::new(ErrorCode::MalformedBody, detail))
}

/// Decodes a JSON body as UTF-8, without the byte-order mark that some editors add.
///
/// # Errors
///
/// The reason why the body is not text, as the end of a sentence.
pub fn decode_utf8(body: &[u8]) -> Result<&str, &'static str> {
    let body = body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body);
    if body.trim_ascii().is_empty() {
        return Err("it is empty");
    }
    // The first two characters of JSON are ASCII. In UTF-16 and UTF-32 one of their bytes is zero.
    if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, ..] | [_, 0, ..] = body {
        return Err("it is UTF-16 or UTF-32, and JSON is sent as UTF-8");
    }
    str::from_utf8(body).map_err(|_| "it is not UTF-8")
}

/// Returns the offset of a long string that is neither a `value` nor a `text`. The parser's error would quote all of it,
/// at up to twelve times its size.
pub(crate) fn misplaced_long_string(body: &str) -> Option<usize> {
    if body.len() <= 4 * SMALL_BODY_BYTES_MAX {
        return None;
    }
    let is_escaped = |at: usize| {
        body[..at]
            .bytes()
            .rev()
            .take_while(|it| *it == b'\\')
            .count()
            % 2
            == 1
    };
    let mut quotes = body
        .match_indices('"')
        .map(|(at, _)| at)
        .filter(|at| !is_escaped(*at));
    let mut previous = "";
    loop {
        let (begin, end) = (quotes.next()?, quotes.next()?);
        if end - begin > SMALL_BODY_BYTES_MAX {
            let is_field = body[..begin].trim_ascii_end().ends_with(':');
            if !(is_field && matches!(previous, "value" | "text")) {
                return Some(begin);
            }
        }
        previous = &body[begin + 1..end];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf_16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    #[test]
    fn one_utf_8_mark_is_skipped() {
        assert_eq!(decode_utf8(b"{}"), Ok("{}"));
        assert_eq!(decode_utf8("\u{feff}{}".as_bytes()), Ok("{}"));
        assert_eq!(
            decode_utf8("\u{feff}\u{feff}{}".as_bytes()),
            Ok("\u{feff}{}")
        );
    }

    #[test]
    fn only_values_may_be_long_strings() {
        let long = r#"\"\\"#.repeat(SMALL_BODY_BYTES_MAX);
        for (before, offset) in [
            (r#"{"text" : "#, None),
            (r#"{"key":"\\","value":"#, None),
            (r#"{"key":"#, Some(7)),
            (r#"["text","#, Some(8)),
        ] {
            let body = format!(r#"{before}"{long}"}}"#);
            assert_eq!(misplaced_long_string(&body), offset, "{before}");
        }
    }

    #[test]
    fn other_encodings_are_named() {
        for json in ["{}", "\u{feff}{}"] {
            for bytes_of in [u16::to_le_bytes, u16::to_be_bytes] {
                let error = decode_utf8(&utf_16(json, bytes_of)).expect_err(json);
                assert!(error.contains("UTF-16"), "{error}");
            }
        }
        assert_eq!(decode_utf8(b"{\"\xe4\":1}"), Err("it is not UTF-8"));
    }

    #[test]
    fn empty_body_is_reported_as_empty() {
        for body in ["", "\r\n ", "\u{feff}"] {
            assert_eq!(decode_utf8(body.as_bytes()), Err("it is empty"));
        }
    }
}
