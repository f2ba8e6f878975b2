//! Estimates the work of a request. The unit is the work of one byte in a large body.
//!
//! The estimates for large requests err on the high side. The balancer's floor bounds the loss of an overestimated flood,
//! but an underestimated flood takes the share of its victim.

use std::time::Duration;

/// The work of a small write, and the least work of most other requests.
pub(super) const REQUEST_WORK: u64 = 8 * 1024;

/// The work of each operation of a transaction in its shard.
pub(super) const OPERATION_WORK: u64 = REQUEST_WORK / 4;

/// The size from which a body counts as large.
pub(super) const LARGE_BODY_BYTES: u64 = 256 * 1024;

/// The costs that depend on the kind of server, relative to a small write.
#[derive(Debug, Clone, Copy)]
pub(super) struct Weights {
    /// The work of a plain read of one key.
    pub(super) plain_read: u64,
    /// The length of the first part of a body, whose bytes count only a quarter.
    cheap_bytes: u64,
    /// The time in a handler that makes one unit.
    nanos_per_work: u128,
    /// The work of a request's body, as a multiple of that of a response's body.
    request_body_factor: u64,
}

impl Weights {
    /// A single server sends a body to no replica, so a body of moderate size is cheap.
    pub(super) const SINGLE_SERVER: Self = Self {
        plain_read: REQUEST_WORK,
        cheap_bytes: 1 << 20,
        nanos_per_work: 2,
        request_body_factor: 2,
    };

    /// Replication makes a small write about three times as expensive. Reads and the time in a handler weigh less beside it.
    pub(super) const CLUSTER: Self = Self {
        plain_read: REQUEST_WORK / 2,
        cheap_bytes: 0,
        nanos_per_work: 6,
        request_body_factor: 1,
    };

    /// A disk raises the work of a request's body, because other writes wait while its bytes are synced.
    pub(super) fn new(is_cluster: bool, has_disk: bool) -> Self {
        match (is_cluster, has_disk) {
            (false, false) => Self::SINGLE_SERVER,
            (false, true) => Self {
                cheap_bytes: LARGE_BODY_BYTES,
                request_body_factor: 4,
                ..Self::SINGLE_SERVER
            },
            (true, false) => Self::CLUSTER,
            (true, true) => Self {
                request_body_factor: 3,
                ..Self::CLUSTER
            },
        }
    }

    pub(super) fn of_request_body(self, bytes: u64) -> u64 {
        self.request_body_factor * self.of_body(bytes)
    }

    pub(super) fn of_body(self, bytes: u64) -> u64 {
        let cheap = bytes.min(self.cheap_bytes);
        cheap / 4 + (bytes - cheap)
    }

    pub(super) fn of_time(self, time: Duration) -> u64 {
        let work = u32::try_from(time.as_nanos() / self.nanos_per_work);
        work.unwrap_or(u32::MAX).into()
    }
}
