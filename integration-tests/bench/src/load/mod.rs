//! The load generator: keep-alive connections, a closed or an open loop, and a check of every
//! response.
//!
//! - Closed loop: each connection sends `pipeline_depth` requests in one write, waits for all their
//!   responses, then sends the next requests. Latency is measured from the write.
//! - Open loop: requests start at a constant rate, however slow the server is. Each uses a
//!   connection with fewer than `pipeline_depth` requests in flight. Latency is measured from the
//!   scheduled start, so it includes the wait for a free connection.
//!
//! All connections share one thread and one event loop, so that the generator is cheap and costs
//! the same for every server. If it uses its core almost fully, it was the bottleneck, not the
//! server.
//!
//! Invariants:
//!
//! - An unexpected response counts as a failed request.
//! - A missing response ends the run with an error.
//! - Every run ends, at the latest [`DRAIN_TIMEOUT`] after [`DURATION_MAX`].

mod connection;
mod generator;
mod result;
mod schedule;
mod stream;
#[cfg(test)]
mod tests;

use std::{net::SocketAddr, num::NonZeroU16, slice, time::Duration};

use trandb_common::Key;

pub(crate) use self::generator::thread_cpu_time;
pub use self::{generator::run, result::LoadResult};
use crate::workload::{Mix, key_text};

/// Upper bound of the duration of a load.
pub const DURATION_MAX: Duration = Duration::from_mins(10);

/// Time to wait for missing responses after the last request.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The pacing of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoopMode {
    /// After the responses to the previous requests of the connection.
    Closed,
    /// At a constant rate, in requests per second.
    Open(u32),
}

/// The parameters of a load.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Number of keep-alive connections, at least 1.
    pub connections: usize,
    /// Maximum number of requests in flight per connection, at least 1.
    pub pipeline_depth: usize,
    /// Closed or open loop.
    pub loop_mode: LoopMode,
    /// Time during which requests are sent, at most [`DURATION_MAX`].
    pub duration: Duration,
    /// The mix of requests.
    pub mix: Mix,
    /// Seed of the random keys.
    pub seed: u64,
}

/// The servers that receive a load.
#[derive(Clone, Copy, Debug)]
pub enum Targets<'a> {
    /// Servers that each accept any key. Connections are assigned to them in turn.
    AnyNode(&'a [SocketAddr]),
    /// The leader of each shard, by shard number. Connections are assigned to them in turn, and
    /// only send keys of that shard.
    Leaders(&'a [SocketAddr]),
}

impl<'a> From<&'a [SocketAddr]> for Targets<'a> {
    fn from(addresses: &'a [SocketAddr]) -> Self {
        Self::AnyNode(addresses)
    }
}

impl<'a> From<&'a SocketAddr> for Targets<'a> {
    fn from(address: &'a SocketAddr) -> Self {
        Self::AnyNode(slice::from_ref(address))
    }
}

impl<'a> Targets<'a> {
    fn addresses(self) -> &'a [SocketAddr] {
        match self {
            Self::AnyNode(addresses) | Self::Leaders(addresses) => addresses,
        }
    }

    /// Returns whether a connection may send requests for a key.
    fn accepts(self, connection: usize, key: u64) -> bool {
        let Self::Leaders(leaders) = self else {
            return true;
        };
        let shards = u16::try_from(leaders.len()).ok().and_then(NonZeroU16::new);
        let key = Key::try_from(&key_text(key)[..]);
        let shard = key.ok().zip(shards).map(|(key, shards)| key.shard(shards));
        shard.is_some_and(|shard| connection % leaders.len() == usize::from(shard))
    }
}
