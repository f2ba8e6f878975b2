//! The response of `GET /slow`.

use serde::{Deserialize, Serialize};

/// The latest slow requests of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct SlowRequests {
    /// The setting `--slow-log`, in microseconds. `null` if the slow log is off.
    pub threshold_us: Option<u64>,
    /// The requests, oldest first.
    pub requests: Vec<SlowRequest>,
}

/// A slow request. The times of its stages add up to its total, apart from rounding.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct SlowRequest {
    /// The time of its start, in RFC 3339.
    pub time: String,
    /// The HTTP method.
    pub method: String,
    /// The path without its query, percent-encoded.
    pub path: String,
    /// The HTTP status.
    pub status: u16,
    /// The id of its trace, if it was exported.
    pub trace_id: Option<String>,
    /// Microseconds from the head of the request to the head of the response.
    pub total_us: u64,
    /// Microseconds waited for the client to send its body.
    pub body_us: u64,
    /// Microseconds waited for a busy shard, for its log, or for its next leader.
    pub queue_us: u64,
    /// Microseconds waited for keys that a transaction had locked.
    pub lock_us: u64,
    /// Microseconds waited for a majority of replicas, their disks included.
    pub consensus_us: u64,
    /// Microseconds waited for the disk of the single server, or of the shard's leader.
    pub disk_us: u64,
    /// Microseconds on the way to the shard's leader and back.
    pub peer_us: u64,
    /// The remaining microseconds: computing, and waiting for a core.
    pub other_us: u64,
}
