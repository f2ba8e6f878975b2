//! The pages of a range with their values, as `GET /values` and transactions return them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    keys::{from_text_or_octets, to_text_or_octets},
    transaction::Octets,
};
use crate::{Key, KeyRange, RangeVersion, SnapshotId, Ttl, Value, Version};

/// Consecutive keys of a range with their values, at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct RangePage {
    /// The keys of this page, in byte order or its reverse.
    pub values: Vec<RangeEntry>,
    /// The last key of this page if there may be more. Pass it as `after` to get the next page.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, required))]
    pub next: Option<Key>,
    /// The keys that the page covers, and their version. As a check, it holds while they are unchanged.
    pub range: VersionedRange,
    /// After `hold`: the snapshot from which to read the next pages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, pattern = "^[0-9a-f]{32}$"))]
    pub snapshot: Option<SnapshotId>,
}

impl RangePage {
    /// Creates a page.
    pub fn new(values: Vec<RangeEntry>, next: Option<Key>, range: VersionedRange) -> Self {
        Self {
            values,
            next,
            range,
            snapshot: None,
        }
    }
}

/// A key in a page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct RangeEntry {
    /// The key.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub key: Key,
    /// The version of its value.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub version: Version,
    /// The value, if it is UTF-8 without control characters other than white space.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    /// Any other value: base64 in JSON, a byte string in CBOR.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "byte"))]
    value: Option<Octets>,
    /// The seconds until the key expires, rounded up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>))]
    pub ttl: Option<Ttl>,
}

impl RangeEntry {
    /// Creates the row of a key.
    pub fn new(key: Key, version: Version, value: Value, ttl: Option<Ttl>) -> Self {
        let (text, value) = to_text_or_octets(Some(value));
        Self {
            key,
            version,
            text,
            value,
            ttl,
        }
    }

    /// The value.
    pub fn value(&self) -> Bytes {
        from_text_or_octets(self.text.as_deref(), self.value.as_ref()).unwrap_or_default()
    }
}

/// A range with its version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct VersionedRange {
    /// The prefix of all keys.
    prefix: String,
    /// Inclusive lower bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    start: Option<Key>,
    /// Exclusive lower bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    after: Option<Key>,
    /// Exclusive upper bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    end: Option<Key>,
    /// Inclusive upper bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    last: Option<Key>,
    /// The version; `null` if the range is empty.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, required))]
    pub version: Option<RangeVersion>,
}

impl VersionedRange {
    /// Creates the row of a range.
    pub fn new(range: KeyRange, version: Option<RangeVersion>) -> Self {
        Self {
            prefix: range.prefix,
            start: range.start,
            after: range.after,
            end: range.end,
            last: range.last,
            version,
        }
    }

    /// The range.
    pub fn range(&self) -> KeyRange {
        KeyRange {
            prefix: self.prefix.clone(),
            start: self.start.clone(),
            after: self.after.clone(),
            end: self.end.clone(),
            last: self.last.clone(),
        }
    }
}
