//! Honest status: a node does not call its cluster well while it cannot write to a shard.

use std::time::Duration;

use trandb_cluster::node::Node;

/// The time in which a node must notice that a shard takes no writes. It covers a stall of a disk, two rounds
/// of probes, and the timeout of a write.
const NOTICE_WITHIN: Duration = Duration::from_secs(8);

/// The writes of one client that have failed in a row while their node was well.
#[derive(Debug, Default)]
pub struct HonestStatus {
    failing_since: Option<Duration>,
}

impl HonestStatus {
    /// Whether a node is ready, and reports no problem.
    pub fn is_well(node: &Node) -> bool {
        node.status()
            .is_some_and(|status| status.ready && status.problems.is_empty())
    }

    /// Whether the client's next write must go to the same key and the same node.
    pub fn needs_retry(&self) -> bool {
        self.failing_since.is_some()
    }

    /// Records a write that has ended at `now`. It is unexplained if it has failed, and its node is well.
    ///
    /// # Errors
    ///
    /// The writes have been unexplained for too long.
    pub fn check(&mut self, is_unexplained: bool, now: Duration) -> Result<(), String> {
        self.failing_since = is_unexplained.then(|| self.failing_since.unwrap_or(now));
        match self.failing_since {
            Some(first) if first + NOTICE_WITHIN < now => Err(format!(
                "the node is well, although its writes have failed since {first:?}"
            )),
            _ => Ok(()),
        }
    }
}
