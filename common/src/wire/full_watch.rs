//! The events of `GET /watch?full=true`, which have all that a copy of the keys needs.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    keys::{from_text_or_octets, to_text_or_octets},
    transaction::Octets,
};
use crate::{Key, Value};

/// The data of an event of a full watch: consecutive transactions of the serial order, or none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct FullEvent {
    /// Milliseconds since 1970, by the node's clock. No later event has a transaction that had ended before it. In
    /// the event `ready` it is the present time instead.
    pub time: u64,
    /// The same instant on the clock by which keys expire, in milliseconds from an arbitrary origin. That clock ignores
    /// steps of the wall clock, and stands still while a cluster is down. Absent before protocol version 12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steady_time: Option<u64>,
    /// The transactions and writes.
    pub transactions: Vec<FullTransaction>,
}

impl FullEvent {
    /// Creates an event.
    pub fn new(time: u64, transactions: Vec<FullTransaction>) -> Self {
        Self {
            time,
            steady_time: None,
            transactions,
        }
    }
}

/// The changes of one transaction or write under the watched prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct FullTransaction {
    /// The time of its commit, in milliseconds since 1970.
    pub time: u64,
    /// One change for each key, in any order.
    pub changes: Vec<FullChange>,
}

impl FullTransaction {
    /// Creates a transaction.
    pub fn new(time: u64, changes: Vec<FullChange>) -> Self {
        Self { time, changes }
    }
}

/// A committed change of one key, with a value of any size and with its expiry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct FullChange {
    /// The kind of change.
    pub op: FullChangeOp,
    /// The key.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub key: Key,
    /// The value of a `put`, if it is UTF-8 without control characters other than white space.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    /// Any other value of a `put`, as base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "byte"))]
    value: Option<Octets>,
    /// For `put` and `ttl`: the milliseconds from the commit until the key expires; absent if it never does. A key of a
    /// session has at most the session's time to live, and gets a `ttl` again about three times within that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
}

/// The kind of a [`FullChange`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub enum FullChangeOp {
    /// The key has a new value, by a put or an update.
    Put,
    /// The value was deleted.
    Delete,
    /// The time to live has ended.
    Expire,
    /// The key has kept its value, and has another expiry.
    Ttl,
}

impl FullChange {
    /// Creates a change without an expiry. Only a put has a `value`.
    pub fn new(op: FullChangeOp, key: Key, value: Option<Value>) -> Self {
        let (text, value) = to_text_or_octets(value);
        Self {
            op,
            key,
            text,
            value,
            ttl_ms: None,
        }
    }

    /// The value of a put.
    pub fn value(&self) -> Option<Bytes> {
        from_text_or_octets(self.text.as_deref(), self.value.as_ref())
    }
}
