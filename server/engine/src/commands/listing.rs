//! The selection and the rows of a listing.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};
use trandb_common::{Key, KeyRange, Ttl, Version, predicate::RangeRead};

use crate::LogTime;

/// Selects the keys that start with `prefix` and lie within all bounds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListQuery {
    /// Any text, not necessarily a valid key.
    pub prefix: String,
    /// Inclusive lower bound.
    pub start: Option<Key>,
    /// Exclusive lower bound.
    pub after: Option<Key>,
    /// Exclusive upper bound.
    pub before: Option<Key>,
    /// Whether the listing begins with the greatest key.
    pub reverse: bool,
    /// Maximum number of listed keys.
    pub limit: usize,
    /// The reader's time. Keys that are due by then are left out.
    pub now: LogTime,
}

impl ListQuery {
    /// Selects the first `limit` keys with `prefix`.
    pub fn new(prefix: &str, limit: usize) -> Self {
        Self {
            prefix: prefix.to_owned(),
            limit,
            ..Self::default()
        }
    }

    /// Whether `key` lies below, within or above the selected range.
    pub fn locate(&self, key: &[u8]) -> Ordering {
        let is_below = key < self.prefix.as_bytes()
            || self
                .start
                .as_ref()
                .is_some_and(|start| key < start.as_bytes())
            || self
                .after
                .as_ref()
                .is_some_and(|after| key <= after.as_bytes());
        if is_below {
            Ordering::Less
        } else if key.starts_with(self.prefix.as_bytes())
            && self
                .before
                .as_ref()
                .is_none_or(|before| key < before.as_bytes())
        {
            Ordering::Equal
        } else {
            Ordering::Greater
        }
    }

    /// Compares two keys in the order of the listing.
    pub fn order(&self, one: &Key, other: &Key) -> Ordering {
        if self.reverse {
            other.cmp(one)
        } else {
            one.cmp(other)
        }
    }
}

impl From<&ListQuery> for RangeRead {
    fn from(listing: &ListQuery) -> Self {
        let mut range = KeyRange::prefix(&listing.prefix);
        range.start.clone_from(&listing.start);
        range.after.clone_from(&listing.after);
        range.end.clone_from(&listing.before);
        Self::new(0, range, Some(listing.limit), listing.reverse)
    }
}

/// A key in a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedEntry {
    /// The key.
    pub key: Key,
    /// The version of its value.
    pub version: Version,
    /// The size of its value, in bytes.
    pub size: u64,
    /// The time that is left at the reader's time.
    pub ttl: Option<Ttl>,
}
