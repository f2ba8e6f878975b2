//! The reports that nodes exchange, so that access tokens get fair shares of a whole cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// How busy a server was during some time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CpuLoad {
    /// Its workers had little to do.
    #[default]
    Idle,
    /// It had work, and CPU time to spare.
    Busy,
    /// Its workers had no time to spare, or the cores that they share with other processes had none.
    Saturated,
}

/// The use of one node by the tokens with one name, in the latest interval.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    /// Work per second. Work is counted in bytes of bodies.
    pub rate: f64,
    /// The work of the received bodies and operations that have no response at the end of the interval.
    pub unfinished: u64,
    /// Whether more requests wait for their turn than a short burst would explain.
    pub has_backlog: bool,
    /// Whether the node has served requests of these tokens while it was slowing them. Only release 11a1cf2f reads it.
    pub is_slowed: bool,
}

/// The load of one node in the latest interval.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct UsageReport {
    /// The CPU load, which includes the node's work for other nodes.
    pub load: CpuLoad,
    /// The usage of each active token name.
    pub tokens: BTreeMap<String, Usage>,
}

/// Carries usage reports between the nodes of a cluster. No method waits for the network.
pub trait UsageExchange: Send + Sync {
    /// Sets the report that other nodes get from this node.
    fn publish_usage(&self, report: UsageReport);

    /// Returns the recent reports of the other nodes, and asks those nodes for newer reports.
    fn poll_peer_usage(&self) -> Vec<UsageReport>;
}
