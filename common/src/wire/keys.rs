//! The responses about many keys: listings, counts, deletions and values.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{ListPage, ListedKey, transaction::Octets};
use crate::{Key, SnapshotId, Ttl, Value, Version};

/// A page of `GET /keys` with all of its fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(as = ListPage))]
#[non_exhaustive]
pub struct KeyPage {
    /// The keys of this page, in byte order or its reverse.
    pub keys: Vec<KeyInfo>,
    /// The folders of this page, in the same order. Each is a prefix that ends with a `delimiter`. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<String>,
    /// The last key of this page, or a key of its last folder, if there may be more. Pass it as `after` to get the next
    /// page.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, required))]
    pub next: Option<Key>,
    /// `true` after `consistent=true`, and otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistent: Option<bool>,
    /// After `hold`: the snapshot from which to read the next pages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, pattern = "^[0-9a-f]{32}$"))]
    pub snapshot: Option<SnapshotId>,
}

impl KeyPage {
    /// Creates the page of a listing with `limit`.
    pub fn new(keys: Vec<KeyInfo>, limit: usize, consistent: Option<bool>) -> Self {
        let last = keys.last().filter(|_| keys.len() == limit);
        Self {
            next: last.map(|last| last.key.clone()),
            keys,
            folders: Vec::new(),
            consistent,
            snapshot: None,
        }
    }
}

impl From<KeyPage> for ListPage {
    fn from(page: KeyPage) -> Self {
        Self {
            keys: page.keys.into_iter().map(ListedKey::from).collect(),
            next: page.next,
        }
    }
}

/// A key in a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(as = ListedKey))]
#[non_exhaustive]
pub struct KeyInfo {
    /// The key.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub key: Key,
    /// The version of its value.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub version: Version,
    /// The size of its value, in bytes.
    pub size: u64,
    /// The seconds until the key expires, rounded up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>))]
    pub ttl: Option<Ttl>,
}

impl KeyInfo {
    /// Creates a row of a listing.
    pub fn new(key: Key, version: Version, size: u64, ttl: Option<Ttl>) -> Self {
        Self {
            key,
            version,
            size,
            ttl,
        }
    }
}

impl From<KeyInfo> for ListedKey {
    fn from(
        KeyInfo {
            key, version, size, ..
        }: KeyInfo,
    ) -> Self {
        Self { key, version, size }
    }
}

/// The response of `GET /count`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyCount {
    /// The number of keys.
    pub count: u64,
    /// `true` after `consistent=true`, and otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistent: Option<bool>,
}

/// The response of `DELETE /keys`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeletedKeys {
    /// The number of keys that this request has deleted.
    pub deleted: u64,
    /// The number of keys that further requests would delete.
    pub remaining: u64,
    /// The last deleted key if keys remain. Pass it as `after` to skip keys that are created behind the deletion.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, required))]
    pub next: Option<Key>,
}

/// The response of `GET /values`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyValues {
    /// The keys in the order of the request.
    pub values: Vec<KeyValue>,
}

/// A key with its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyValue {
    /// The key.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub key: Key,
    /// The version; `null` if the key has no value.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, required))]
    pub version: Option<Version>,
    /// The value, if it is UTF-8 without control characters other than white space.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    /// Any other value: base64 in JSON, a byte string in CBOR.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "byte"))]
    value: Option<Octets>,
}

impl KeyValue {
    /// Creates the row of a key.
    pub fn new(key: Key, found: Option<(Version, Value)>) -> Self {
        let (version, value) = found.unzip();
        let (text, value) = to_text_or_octets(value);
        Self {
            key,
            version,
            text,
            value,
        }
    }

    /// The value, if the key has one.
    pub fn value(&self) -> Option<Bytes> {
        from_text_or_octets(self.text.as_deref(), self.value.as_ref())
    }
}

/// Chooses the field of a value. JSON would spend six bytes on a control character.
pub(super) fn to_text_or_octets(value: Option<Value>) -> (Option<String>, Option<Octets>) {
    let text = value
        .as_ref()
        .and_then(|value| str::from_utf8(value.as_bytes()).ok());
    match text.filter(|text| is_printable(text)) {
        Some(text) => (Some(text.to_owned()), None),
        None => (None, value.map(Octets::from)),
    }
}

/// Whether `text` has no control characters other than white space.
fn is_printable(text: &str) -> bool {
    // The fast path for most values. Without an early exit it is vectorized.
    let is_plain = |all, byte| all & matches!(byte, b' '..=b'~');
    text.bytes().fold(true, is_plain)
        || text
            .chars()
            .all(|c| !c.is_control() || c.is_ascii_whitespace())
}

pub(super) fn from_text_or_octets(text: Option<&str>, octets: Option<&Octets>) -> Option<Bytes> {
    let text = text.map(|text| Bytes::copy_from_slice(text.as_bytes()));
    text.or_else(|| octets.cloned().map(Octets::into_bytes))
}
