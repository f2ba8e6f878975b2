//! The bodies of requests and successful responses.

pub mod cluster;
pub mod diagnostics;
pub mod full_watch;
pub mod keys;
pub mod ranges;
pub mod receipt;
pub mod sessions;
pub mod slow;
pub mod snapshots;
pub mod transaction;
pub mod watch;

use serde::{Deserialize, Serialize};

use crate::{Key, Version, limits};

/// A page of `GET /keys`, in byte order.
///
/// Listings are not transactional. A key that is written or deleted between two pages may or may
/// not appear. A key that exists throughout appears exactly once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListPage {
    /// The keys of this page, in byte order.
    pub keys: Vec<ListedKey>,
    /// The last key of this page if there may be more. Pass it as `after` to get the next page.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, required))]
    pub next: Option<Key>,
}

/// A key in a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListedKey {
    /// The key.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub key: Key,
    /// The version of its value.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub version: Version,
    /// The size of its value, in bytes.
    pub size: u64,
}

/// The response of `GET /limits`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Limits {
    /// Longest key, in bytes of UTF-8.
    pub key_bytes_max: usize,
    /// Largest value, in bytes.
    pub value_bytes_max: usize,
    /// Longest wait for a lock, in milliseconds.
    pub lock_wait_ms_max: u64,
    /// Default number of keys in a page of a listing.
    pub list_limit_default: usize,
    /// Most keys in a page of a listing.
    pub list_limit_max: usize,
    /// Most checks, reads and writes in one transaction.
    #[serde(default)]
    pub transaction_operations_max: usize,
    /// Largest total size of the keys and values in one transaction, in bytes. Also limits the size
    /// of the values that it reads.
    #[serde(default)]
    pub transaction_bytes_max: usize,
    /// Largest body of a transaction, in bytes.
    #[serde(default)]
    pub transaction_body_bytes_max: u64,
    /// Default timeout of a transaction, in milliseconds.
    #[serde(default)]
    pub transaction_timeout_ms_default: u64,
    /// Longest timeout of a transaction, in milliseconds.
    #[serde(default)]
    pub transaction_timeout_ms_max: u64,
    /// Memory for keys, values and their metadata on this server, in bytes.
    pub memory_bytes_max: u64,
    /// Memory for request and response bodies in transit on this server, in bytes.
    pub in_flight_bytes_max: u64,
    /// Most simultaneous connections to this server.
    pub connections_max: usize,
}

impl Limits {
    /// Combines the limits of the API with those that the operator chose.
    pub fn new(memory_bytes_max: u64, in_flight_bytes_max: u64, connections_max: usize) -> Self {
        Self {
            key_bytes_max: limits::KEY_BYTES_MAX,
            value_bytes_max: limits::VALUE_BYTES_MAX,
            lock_wait_ms_max: milliseconds(limits::LOCK_WAIT_MAX),
            list_limit_default: limits::LIST_LIMIT_DEFAULT,
            list_limit_max: limits::LIST_LIMIT_MAX,
            transaction_operations_max: limits::TRANSACTION_OPERATIONS_MAX,
            transaction_bytes_max: limits::TRANSACTION_BYTES_MAX,
            transaction_body_bytes_max: in_flight_bytes_max
                .min(limits::TRANSACTION_BODY_BYTES_MAX as u64),
            transaction_timeout_ms_default: milliseconds(limits::TRANSACTION_TIMEOUT_DEFAULT),
            transaction_timeout_ms_max: milliseconds(limits::TRANSACTION_TIMEOUT_MAX),
            memory_bytes_max,
            in_flight_bytes_max,
            connections_max,
        }
    }
}

fn milliseconds(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
