//! The counts of requests that nodes exchange, so that each node can chart the traffic of its whole cluster.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The requests for data that were answered between two readings of the counters.
///
/// A count has a fraction if it includes a part of another node's interval.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TrafficInterval {
    /// The start, on the clock of [`TrafficReport::time_ms`].
    pub start_ms: u64,
    /// The end, on the same clock.
    pub end_ms: u64,
    /// The numbers of reads, writes, transactions and failures.
    pub requests: [f64; 4],
    /// The error codes of the failures.
    pub errors: BTreeSet<String>,
    /// The cumulative histogram of the response times. The last bucket has no bound, and the other bounds are part
    /// of the protocol.
    pub buckets: [f64; 15],
}

/// The recent requests of one node's clients. A forwarded request counts only at the node that its client has called.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TrafficReport {
    /// The present on the node's own clock. Other nodes use it only to compute the ages of the intervals.
    pub time_ms: u64,
    /// Up to 600 consecutive intervals, the oldest first.
    pub intervals: Vec<TrafficInterval>,
    /// The reads of each of the first 256 shards since the node's start.
    pub shard_reads: Vec<u64>,
}

/// Returns this node's report of the given number of milliseconds, or `None` if the node no longer serves clients.
pub type TrafficSource = Box<dyn Fn(u64) -> Option<TrafficReport> + Send + Sync>;
