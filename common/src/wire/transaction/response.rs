//! The responses to a [`TransactionRequest`](super::TransactionRequest).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Decision, Found, Octets};
use crate::{
    Key, KeyRange, SessionId, TransactionId, Version,
    transaction::Place,
    wire::{
        keys::KeyValue,
        ranges::{RangeEntry, RangePage, VersionedRange},
    },
};

/// The response to a committed transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(as = TransactionCommitted))]
#[non_exhaustive]
pub struct TransactionResponse {
    /// The id of the transaction, which the server may have generated.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: TransactionId,
    /// `committed`.
    pub outcome: Decision,
    /// The new version of each key with a new value.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, String>))]
    pub versions: BTreeMap<Key, Version>,
    /// The results of the reads, in the order of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reads: Option<Vec<ReadResult>>,
    /// The new value of each `add`, `append` and `max`, in the order of the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub results: Vec<KeyValue>,
    /// The number of keys that each deleted range had, in the order of the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<u64>,
    /// `true` if `reads`, `results` and `deleted` are missing: the transaction was committed earlier, and they were
    /// not retained.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub results_omitted: bool,
}

impl TransactionResponse {
    /// Creates a response without results.
    pub fn new(id: TransactionId, versions: BTreeMap<Key, Version>) -> Self {
        Self {
            id,
            outcome: Decision::Committed,
            versions,
            reads: None,
            results: Vec::new(),
            deleted: Vec::new(),
            results_omitted: false,
        }
    }
}

/// The result of reading a key or a range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(as = TransactionReadResult))]
#[non_exhaustive]
pub enum ReadResult {
    /// The value of a key.
    Key(Found),
    /// A page of a range.
    Range(RangePage),
}

/// Written by hand, because an untagged enum would take the byte strings of CBOR for base64.
impl<'de> Deserialize<'de> for ReadResult {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Fields {
            key: Option<Key>,
            version: Option<Version>,
            value: Option<Octets>,
            values: Option<Vec<RangeEntry>>,
            next: Option<Key>,
            range: Option<VersionedRange>,
        }

        let fields = Fields::deserialize(deserializer)?;
        match (fields.key, fields.values.zip(fields.range)) {
            (Some(key), None) => Ok(Self::Key(Found {
                key,
                version: fields.version,
                value: fields.value,
            })),
            (None, Some((values, range))) => {
                Ok(Self::Range(RangePage::new(values, fields.next, range)))
            }
            _ => Err(serde::de::Error::custom(
                "a read has either a `key`, or `values` and a `range`",
            )),
        }
    }
}

/// An element of `failed` in a conflict, for any kind of check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(as = TransactionFailedCheck))]
#[non_exhaustive]
pub struct CheckFailure {
    /// The place of the check, such as `checks[1]`, or of a write under a session. Present if the transaction has a
    /// condition, a range or a session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// The key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub key: Option<Key>,
    /// The prefix of the range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The expected version; `null` for no value, for an empty range, and in a check without a version.
    #[serde(default)]
    pub expected: Option<String>,
    /// The actual version; `null` for no value, and for a range whose version was not computed.
    #[serde(default)]
    pub actual: Option<String>,
    /// The number of keys in the range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The session that has ended, or that has no room for `key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub session: Option<SessionId>,
}

impl CheckFailure {
    /// Creates the failure of the check of a key with the index `at`.
    pub fn of_key(at: usize, key: Key) -> Self {
        Self {
            at: Some(format!("checks[{at}]")),
            key: Some(key),
            ..Self::default()
        }
    }

    /// Creates the failure of the check or the write at `place`, which names `session`.
    pub fn of_session(place: Place, session: SessionId) -> Self {
        Self {
            at: Some(place.to_string()),
            session: Some(session),
            ..Self::default()
        }
    }

    /// Creates the failure of the check with the index `at`, whose range has `count` keys.
    pub fn of_range(at: usize, range: &KeyRange, count: u64) -> Self {
        Self {
            at: Some(format!("checks[{at}]")),
            prefix: Some(range.prefix.clone()),
            count: Some(count),
            ..Self::default()
        }
    }
}
