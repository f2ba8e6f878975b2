//! Faults of nodes in a cluster of processes or containers.

/// A fault of nodes. Crashes, `Stop` and `Remove` are followed by a restart; all others end
/// after a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeFault {
    /// Kills the node.
    Crash,
    /// Kills all nodes at once.
    CrashAll,
    /// Suspends the process. It resumes without noticing the gap.
    Pause,
    /// Stops the node gracefully.
    Stop,
    /// Removes the node from the cluster. It returns as a new member.
    Remove,
    /// Cuts the node off from all other nodes. Clients still reach it.
    Isolate,
    /// Cuts the link between the node and the next one.
    Partition,
    /// Blocks messages from the node to the others, but not to it.
    Mute,
    /// Delays messages to the node.
    Slow,
}

impl NodeFault {
    /// Name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Crash => "node crashed",
            Self::CrashAll => "all nodes crashed",
            Self::Pause => "node paused",
            Self::Stop => "node stopped",
            Self::Remove => "node removed",
            Self::Isolate => "node isolated",
            Self::Partition => "link partitioned",
            Self::Mute => "node muted",
            Self::Slow => "node slow",
        }
    }
}
