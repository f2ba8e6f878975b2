//! Keys: 1 to 1,024 bytes of UTF-8, ordered by their bytes.

use std::{fmt, num::NonZeroU16};

use compact_str::CompactString;
use serde::{Deserialize, Deserializer, Serialize};
use twox_hash::XxHash3_64;

use crate::limits::KEY_BYTES_MAX;

/// A valid key.
///
/// Any UTF-8 text of 1 to [`KEY_BYTES_MAX`] bytes except `.` and `..`, which most HTTP clients
/// normalize away even if percent-encoded. Equality and order are those of the bytes, without
/// Unicode normalization. Keys of up to 24 bytes need no allocation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct Key(CompactString);

/// The reason why a text is not a key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKey {
    /// The text is empty.
    #[error("a key has at least 1 byte")]
    Empty,
    /// The text is `.` or `..`.
    #[error("`.` and `..` are not keys: HTTP clients remove such path segments")]
    DotSegment,
    /// The text exceeds [`KEY_BYTES_MAX`] bytes.
    #[error("a key has at most {KEY_BYTES_MAX} bytes, this one has {actual}")]
    TooLong {
        /// The length in bytes.
        actual: usize,
    },
    /// The bytes, after percent-decoding, are not UTF-8.
    #[error("a key must be UTF-8 text")]
    NotUtf8,
    /// A `%` in a path is not followed by two hexadecimal digits.
    #[error("a `%` in a path is followed by two hexadecimal digits; a literal one is `%25`")]
    BadEscape,
}

impl Key {
    /// Validates `text`.
    pub fn new(text: &str) -> Result<Self, InvalidKey> {
        match text {
            "" => Err(InvalidKey::Empty),
            "." | ".." => Err(InvalidKey::DotSegment),
            _ if text.len() > KEY_BYTES_MAX => Err(InvalidKey::TooLong { actual: text.len() }),
            _ => Ok(Self(CompactString::new(text))),
        }
    }

    /// The key as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The key's bytes, which determine its order.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// The number of the key's shard among `shards`: the XXH3 hash of its bytes (64 bits, seed 0)
    /// modulo the number of shards.
    ///
    /// Stable across versions, machines and languages. Clients may use it to find the node that
    /// leads the shard. A database with partitions uses [`Partitioning::shard`](crate::Partitioning::shard).
    pub fn shard(&self, shards: NonZeroU16) -> u16 {
        let shard = XxHash3_64::oneshot(self.as_bytes()) % u64::from(shards.get());
        u16::try_from(shard).unwrap_or_else(|_| unreachable!("less than a u16"))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Escapes control characters, so that keys are safe to log.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl std::str::FromStr for Key {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        Self::new(text)
    }
}

impl TryFrom<&str> for Key {
    type Error = InvalidKey;

    fn try_from(text: &str) -> Result<Self, InvalidKey> {
        Self::new(text)
    }
}

impl TryFrom<String> for Key {
    type Error = InvalidKey;

    fn try_from(text: String) -> Result<Self, InvalidKey> {
        Self::new(&text)
    }
}

impl TryFrom<&String> for Key {
    type Error = InvalidKey;

    fn try_from(text: &String) -> Result<Self, InvalidKey> {
        Self::new(text)
    }
}

impl TryFrom<&[u8]> for Key {
    type Error = InvalidKey;

    fn try_from(bytes: &[u8]) -> Result<Self, InvalidKey> {
        Self::new(std::str::from_utf8(bytes).map_err(|_| InvalidKey::NotUtf8)?)
    }
}

/// Allows `&Key` for parameters of type `impl TryInto<Key>`.
impl From<&Key> for Key {
    fn from(key: &Key) -> Self {
        key.clone()
    }
}

/// The error of [`From<&Key>`] and of the identity conversion, which cannot fail.
impl From<std::convert::Infallible> for InvalidKey {
    fn from(never: std::convert::Infallible) -> Self {
        match never {}
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = CompactString::deserialize(deserializer)?;
        Self::new(&text).map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn length_is_1_to_1024_bytes() {
        assert_eq!(Key::new(""), Err(InvalidKey::Empty));
        assert!(Key::new("a").is_ok());
        assert!(Key::new(&"a".repeat(1024)).is_ok());
        assert_eq!(
            Key::new(&"a".repeat(1025)),
            Err(InvalidKey::TooLong { actual: 1025 })
        );
    }

    #[test]
    fn all_key_constructors_agree() {
        let long = "a".repeat(1025);
        for text in ["a", "é/..", "", ".", "..", &long] {
            let expected = Key::new(text);
            assert_eq!(text.parse(), expected);
            assert_eq!(Key::try_from(text), expected);
            assert_eq!(Key::try_from(text.as_bytes()), expected);
            assert_eq!(Key::try_from(&text.to_owned()), expected);
            assert_eq!(Key::try_from(text.to_owned()), expected);
            if let Ok(key) = expected {
                assert_eq!(key.to_string(), text);
                assert_eq!(Key::from(&key), key);
            }
        }
    }

    #[test]
    fn length_counts_bytes_not_characters() {
        assert!(Key::new(&"é".repeat(512)).is_ok());
        assert_eq!(
            Key::new(&"é".repeat(513)),
            Err(InvalidKey::TooLong { actual: 1026 })
        );
    }

    #[test]
    fn only_exact_dot_segments_are_refused() {
        assert_eq!(Key::new("."), Err(InvalidKey::DotSegment));
        assert_eq!(Key::new(".."), Err(InvalidKey::DotSegment));
        for legal in ["...", ".a", "a.", "../x", " ", "/"] {
            assert!(Key::new(legal).is_ok(), "{legal:?}");
        }
    }

    #[test]
    fn non_utf8_bytes_are_refused() {
        assert_eq!(Key::try_from(&b"\xff\xfe"[..]), Err(InvalidKey::NotUtf8));
    }

    #[test]
    fn unicode_is_not_normalized() {
        assert_ne!(Key::new("\u{e9}"), Key::new("e\u{301}"));
    }

    #[test]
    fn debug_escapes_control_characters() {
        let key = Key::new("a\n\u{1b}[2J\0").expect("legal");
        assert_eq!(format!("{key:?}"), r#""a\n\u{1b}[2J\0""#);
    }

    #[test]
    fn json_keys_are_validated() {
        assert!(serde_json::from_str::<Key>(r#""a/b""#).is_ok());
        for illegal in [r#""""#, r#"".""#, r#""..""#] {
            assert!(serde_json::from_str::<Key>(illegal).is_err(), "{illegal}");
        }
    }
}
