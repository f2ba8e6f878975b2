//! The response of `GET /diagnostics`. It contains no keys, values or secrets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The state of one process that its metrics do not show.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Diagnostics {
    /// The release of the server.
    pub version: String,
    /// The commit of this server, as `--version` prints it; absent in older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The machine's clock, in milliseconds since 1970.
    pub time_ms: u64,
    /// The memory of the container or machine at the start, in bytes; `null` if it is unknown.
    pub system_memory_bytes: Option<u64>,
    /// The effective settings by the names of their flags, such as `data-dir`. Unused ones are absent.
    pub settings: BTreeMap<String, String>,
    /// The warning about reachable ports without TLS or tokens; `null` if there is none.
    pub exposure: Option<String>,
    /// Up to 256 transactions in doubt at the shards that this node holds.
    pub in_doubt: Vec<InDoubtTransaction>,
    /// Up to 500 recent log lines, the oldest first.
    pub log: Vec<LogLine>,
}

/// A transaction that has held locks at a shard for seconds without a decision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InDoubtTransaction {
    /// The transaction's id.
    pub id: String,
    /// The shard at which it holds locks.
    pub shard: u16,
    /// The shard that decides it.
    pub home: u16,
}

/// A line of the server's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LogLine {
    /// The machine's clock, in milliseconds since 1970.
    pub time_ms: u64,
    /// `INFO`, `WARN` or `ERROR`.
    pub level: String,
    /// The message and its fields, cut off after 1,024 bytes.
    pub text: String,
}
