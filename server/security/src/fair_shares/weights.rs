//! Estimates the work of a request. The unit is the work of one byte in a large body.

use std::time::Duration;

/// The work of a small write, and the least work of most other requests.
pub(super) const REQUEST_WORK: u64 = 8 * 1024;

/// The work of each operation of a transaction in its shard.
pub(super) const OPERATION_WORK: u64 = REQUEST_WORK / 4;

/// The size from which a body counts as large.
pub(super) const LARGE_BODY_BYTES: u64 = 256 * 1024;

/// The factor by which a data directory raises the work of a request's body. Other writes wait while its bytes are synced.
const DISK_FACTOR: u64 = 4;

/// The costs that depend on the kind of server, relative to a small write.
#[derive(Debug, Clone, Copy)]
pub(super) struct Weights {
    /// The work of a plain read of one key.
    pub(super) plain_read: u64,
    /// The bytes that make one unit, among the first [`LARGE_BODY_BYTES`] of a body.
    first_bytes_per_work: u64,
    /// The time in a handler that makes one unit.
    nanos_per_work: u128,
    /// The work of a request's body, as a multiple of that of a response's body.
    request_body_factor: u64,
}

impl Weights {
    /// A single server sends a body to no replica, so a body of moderate size is cheap.
    pub(super) const SINGLE_SERVER: Self = Self {
        plain_read: REQUEST_WORK,
        first_bytes_per_work: 4,
        nanos_per_work: 2,
        request_body_factor: 1,
    };

    /// Replication makes a small write about three times as expensive. Reads and the time in a handler weigh less beside it.
    pub(super) const CLUSTER: Self = Self {
        plain_read: REQUEST_WORK / 2,
        first_bytes_per_work: 1,
        nanos_per_work: 6,
        request_body_factor: 1,
    };

    pub(super) fn new(is_cluster: bool, has_disk: bool) -> Self {
        let mut weights = if is_cluster {
            Self::CLUSTER
        } else {
            Self::SINGLE_SERVER
        };
        if has_disk {
            weights.request_body_factor = DISK_FACTOR;
        }
        weights
    }

    pub(super) fn of_request_body(self, bytes: u64) -> u64 {
        self.request_body_factor * self.of_body(bytes)
    }

    pub(super) fn of_body(self, bytes: u64) -> u64 {
        let first = bytes.min(LARGE_BODY_BYTES);
        first / self.first_bytes_per_work + (bytes - first)
    }

    pub(super) fn of_time(self, time: Duration) -> u64 {
        let work = u32::try_from(time.as_nanos() / self.nanos_per_work);
        work.unwrap_or(u32::MAX).into()
    }
}
