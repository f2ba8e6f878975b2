//! Chooses nodes for the scenarios, so that nodes that are down cost few of their requests.

use std::{sync::Mutex, time::Duration};

use fastrand::Rng;
use tokio::time::Instant;

use crate::lock;

/// The time between two requests to a failing node, while other nodes work.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// For each node whose latest request has failed, the time of its next one.
pub(super) struct Router(Mutex<Vec<Option<Instant>>>);

impl Router {
    pub(super) fn new(nodes: usize) -> Self {
        Self(Mutex::new(vec![None; nodes]))
    }

    /// Returns the index of a random node that works or is due for a probe. Returns any node if
    /// there is none.
    pub(super) fn choose(&self, rng: &mut Rng) -> usize {
        let (mut probes, now) = (lock(&self.0), Instant::now());
        let usable: Vec<_> = (0..probes.len())
            .filter(|&node| probes[node].is_none_or(|due| due <= now))
            .collect();
        let node = rng.choice(usable);
        let node = node.unwrap_or_else(|| rng.usize(..probes.len()));
        if let Some(due) = &mut probes[node] {
            *due = now + PROBE_INTERVAL;
        }
        node
    }

    pub(super) fn note(&self, node: usize, has_failed: bool) {
        lock(&self.0)[node] = has_failed.then(|| Instant::now() + PROBE_INTERVAL);
    }
}
