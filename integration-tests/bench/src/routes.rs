//! The choice of a node for each request, for generators whose clients have a connection to every node.

use std::{net::SocketAddr, num::NonZeroU16};

use anyhow::Context as _;
use trandb_common::Partitioning;

use crate::cluster::nodes::leaders;

/// The nodes of a cluster, and the leaders of its shards.
#[derive(Clone)]
pub(crate) struct Routes {
    pub(crate) addresses: Vec<SocketAddr>,
    /// For each shard, the index of its leader in `addresses`. Empty if clients ignore the leaders.
    leaders: Vec<usize>,
    partitioning: Partitioning,
}

impl Routes {
    /// Creates routes that ignore the leaders.
    pub(crate) fn any_node(addresses: &[SocketAddr]) -> Self {
        Self {
            addresses: addresses.to_vec(),
            leaders: Vec::new(),
            partitioning: Partitioning::NONE,
        }
    }

    /// Asks a cluster of TranDB for its present leaders.
    pub(crate) fn find_leaders(
        addresses: &[SocketAddr],
        partitioning: Partitioning,
    ) -> anyhow::Result<Self> {
        let index = |leader| addresses.iter().position(|address| *address == leader);
        let leaders: Option<_> = leaders(addresses[0])?.into_iter().map(index).collect();
        Ok(Self {
            addresses: addresses.to_vec(),
            leaders: leaders.context("a leader has an unknown address")?,
            partitioning,
        })
    }

    /// Returns the index of the node that leads the shard of `key`. Returns `None` if clients ignore the leaders.
    pub(crate) fn leader(&self, key: &str) -> Option<usize> {
        let shards = NonZeroU16::new(self.leaders.len().try_into().ok()?)?;
        Some(self.leaders[usize::from(self.partitioning.shard(key.as_bytes(), shards))])
    }
}
