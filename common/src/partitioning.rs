//! Partitions: groups of keys that share a shard.

use std::{fmt, num::NonZeroU16, str::FromStr, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use twox_hash::XxHash3_64;

use crate::limits::{PARTITION_PATTERN_BYTES_MAX, PARTITION_PATTERNS_MAX};

/// The patterns by which a database groups its keys. The default has none.
///
/// A pattern is a prefix in which `*` stands for all text up to the next character of the pattern. The *partition* of a
/// key is its shortest prefix that a pattern matches. So all keys that begin with a partition have that partition.
///
/// ```
/// let partitioning: trandb_common::Partitioning = "tenant/*/,jobs/".parse()?;
/// assert_eq!(partitioning.partition_of("tenant/7/orders/1"), Some("tenant/7/"));
/// assert_eq!(partitioning.partition_of("tenant/7"), None);
/// # Ok::<(), trandb_common::InvalidPartitioning>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Partitioning {
    /// Ascending, without duplicates, and never an empty list.
    patterns: Option<Arc<[String]>>,
}

/// The reason why patterns are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidPartitioning {
    /// There are more than [`PARTITION_PATTERNS_MAX`] patterns.
    #[error("a database has at most {PARTITION_PATTERNS_MAX} patterns")]
    TooMany,
    /// A pattern is empty, or exceeds [`PARTITION_PATTERN_BYTES_MAX`] bytes.
    #[error("a pattern has 1 to {PARTITION_PATTERN_BYTES_MAX} bytes")]
    Length,
    /// A pattern has a character that a list of patterns cannot carry.
    #[error("a pattern has no comma, white space or control character")]
    Character,
    /// A `*` lacks the character that ends it.
    #[error("each `*` needs an ASCII character after it that ends it, as in `tenant/*/`")]
    OpenWildcard,
}

impl Partitioning {
    /// No patterns: each key has the shard of its own hash.
    pub const NONE: Self = Self { patterns: None };

    /// Validates `patterns`. Their order and their duplicates have no meaning.
    pub fn new(
        patterns: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, InvalidPartitioning> {
        let mut patterns: Vec<String> = patterns.into_iter().map(Into::into).collect();
        patterns.iter().try_for_each(|pattern| validate(pattern))?;
        patterns.sort_unstable();
        patterns.dedup();
        if patterns.len() > PARTITION_PATTERNS_MAX {
            return Err(InvalidPartitioning::TooMany);
        }
        let patterns = (!patterns.is_empty()).then(|| patterns.into());
        Ok(Self { patterns })
    }

    /// The patterns, ascending.
    #[inline]
    pub fn patterns(&self) -> &[String] {
        self.patterns.as_deref().unwrap_or_default()
    }

    /// Whether there is no pattern.
    pub fn is_empty(&self) -> bool {
        self.patterns.is_none()
    }

    /// The partition of a key, or of all keys with a prefix. A text that begins with a zero byte has none: the
    /// [names of sessions](crate::SessionId::key) would otherwise share one shard.
    pub fn partition_of<'a>(&self, text: &'a str) -> Option<&'a str> {
        text.get(..self.partition_len(text.as_bytes())?)
    }

    /// The number of the shard of `key` among `shards`. It is [`Key::shard`](crate::Key::shard) of the key's partition,
    /// or of the whole key if it has none.
    #[inline]
    pub fn shard(&self, key: &[u8], shards: NonZeroU16) -> u16 {
        let hashed = self.partition_len(key).map_or(key, |len| &key[..len]);
        let shard = XxHash3_64::oneshot(hashed) % u64::from(shards.get());
        u16::try_from(shard).unwrap_or_else(|_| unreachable!("less than a u16"))
    }

    #[inline]
    fn partition_len(&self, text: &[u8]) -> Option<usize> {
        let patterns = self.patterns.as_ref().filter(|_| !text.starts_with(&[0]))?;
        patterns
            .iter()
            .filter_map(|pattern| matched_len(pattern, text))
            .min()
    }
}

fn validate(pattern: &str) -> Result<(), InvalidPartitioning> {
    let ends_wildcard = |rest: &str| rest.starts_with(|first: char| first.is_ascii());
    if !(1..=PARTITION_PATTERN_BYTES_MAX).contains(&pattern.len()) {
        Err(InvalidPartitioning::Length)
    } else if pattern.contains(|it: char| it == ',' || it.is_whitespace() || it.is_control()) {
        Err(InvalidPartitioning::Character)
    } else if !pattern.split('*').skip(1).all(ends_wildcard) {
        Err(InvalidPartitioning::OpenWildcard)
    } else {
        Ok(())
    }
}

/// The length of the prefix of `text` that `pattern` matches.
fn matched_len(pattern: &str, text: &[u8]) -> Option<usize> {
    let (mut pattern, mut rest) = (pattern.bytes(), text.iter());
    while let Some(expected) = pattern.next() {
        if expected == b'*' {
            let end = pattern.next()?;
            rest.find(|byte| **byte == end)?;
        } else if rest.next() != Some(&expected) {
            return None;
        }
    }
    Some(text.len() - rest.len())
}

/// The patterns, separated by commas.
impl fmt::Display for Partitioning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.patterns().join(","))
    }
}

/// Parses patterns that are separated by commas. The empty text has none.
impl FromStr for Partitioning {
    type Err = InvalidPartitioning;

    fn from_str(text: &str) -> Result<Self, InvalidPartitioning> {
        Self::new(text.split_terminator(','))
    }
}

impl Serialize for Partitioning {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.patterns().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Partitioning {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(Vec::<String>::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_is_the_shortest_match() {
        for (patterns, text, partition) in [
            ("t/*/", "t/é/a/b", Some("t/é/")),
            ("t/*/", "t//a", Some("t//")),
            ("t/*/", "t/7", None),
            ("t/*/", "u/7/", None),
            ("t/*/*/,t/7/", "t/7/a/b", Some("t/7/")),
            ("t/*/*/,t/7/", "t/8/a/b", Some("t/8/a/")),
            ("t/*/jobs/", "t/7/8/jobs/", None),
            ("{*}", "{7}:name", Some("{7}")),
            ("*/", "\0session/1", None),
            ("", "t/7/", None),
        ] {
            let partitioning: Partitioning = patterns.parse().expect("legal");
            assert_eq!(partitioning.partition_of(text), partition, "{patterns}");
            let hashed = crate::Key::new(partition.unwrap_or(text)).expect("legal");
            assert_eq!(
                partitioning.shard(text.as_bytes(), NonZeroU16::MAX),
                hashed.shard(NonZeroU16::MAX)
            );
        }
    }

    #[test]
    fn illegal_patterns_are_refused() {
        use InvalidPartitioning::{Character, Length, OpenWildcard, TooMany};
        let long = "a".repeat(PARTITION_PATTERN_BYTES_MAX + 1);
        for (text, error) in [
            ("t/*", OpenWildcard),
            ("t/**/", OpenWildcard),
            ("*é", OpenWildcard),
            ("a/, b/", Character),
            ("\0", Character),
            ("a/,,b/", Length),
            (&long, Length),
        ] {
            assert_eq!(text.parse::<Partitioning>(), Err(error), "{text}");
        }
        let many = (0..=PARTITION_PATTERNS_MAX).map(|it| it.to_string());
        assert_eq!(Partitioning::new(many), Err(TooMany));
        assert_eq!("b,a,b".parse(), Partitioning::new(["a", "b"]));
    }
}
