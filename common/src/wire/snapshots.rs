//! The bodies of the routes under `/snapshots`.

use serde::{Deserialize, Serialize};

use crate::{SnapshotId, Ttl};

/// The request for a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct SnapshotRequest {
    /// The prefix of the snapshot's keys, up to 1,024 bytes. Without it the snapshot has all keys.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(max_length = 1024))]
    pub prefix: String,
    /// The seconds until the snapshot ends; 60 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::whole_number::optional")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 1, maximum = 86_400))]
    pub ttl: Option<Ttl>,
}

impl SnapshotRequest {
    /// Creates the request.
    pub fn new(prefix: impl Into<String>, ttl: Option<Ttl>) -> Self {
        Self {
            prefix: prefix.into(),
            ttl,
        }
    }
}

/// The request to renew a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SnapshotRenewal {
    /// The seconds for which the snapshot stays open at least; 60 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::whole_number::optional")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, minimum = 1, maximum = 86_400))]
    pub ttl: Option<Ttl>,
}

/// An open snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct OpenedSnapshot {
    /// The value for the parameter `snapshot` of a read.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[0-9a-f]{32}$"))]
    pub snapshot: SnapshotId,
    /// The value for the parameter `after` of a watch, which then continues from the snapshot's moment.
    pub watch: String,
    /// The seconds until the snapshot ends.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub ttl: Ttl,
}

impl OpenedSnapshot {
    /// Creates the response.
    pub fn new(snapshot: SnapshotId, watch: String, ttl: Ttl) -> Self {
        Self {
            snapshot,
            watch,
            ttl,
        }
    }
}

/// The response of `GET /snapshots`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct SnapshotList {
    /// All open snapshots, the oldest first.
    pub snapshots: Vec<ListedSnapshot>,
}

impl SnapshotList {
    /// Creates the response.
    pub fn new(snapshots: Vec<ListedSnapshot>) -> Self {
        Self { snapshots }
    }
}

/// A snapshot in a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ListedSnapshot {
    /// The id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[0-9a-f]{32}$"))]
    pub snapshot: SnapshotId,
    /// The prefix of its keys.
    pub prefix: String,
    /// The seconds since it was opened.
    pub age: u64,
    /// The seconds until it ends.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub ttl: Ttl,
}

impl ListedSnapshot {
    /// Creates the row.
    pub fn new(snapshot: SnapshotId, prefix: String, age: u64, ttl: Ttl) -> Self {
        Self {
            snapshot,
            prefix,
            age,
            ttl,
        }
    }
}
