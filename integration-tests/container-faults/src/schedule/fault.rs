//! The faults that lose no acknowledged write.

use std::fmt;

/// A machine, counted from 0. It runs at most one node at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HostId(pub(crate) usize);

/// A disturbance, or a change by the operator.
#[derive(Debug, Clone)]
pub(crate) enum Fault {
    /// SIGKILL, and a restart.
    Crash(Vec<HostId>),
    /// SIGTERM, and a restart.
    Stop(HostId),
    /// The process is frozen, and thawed.
    Pause(HostId),
    /// Packets between nodes are dropped. Clients still reach all nodes.
    Partition {
        from: Vec<HostId>,
        to: Vec<HostId>,
        cut: Cut,
    },
    /// Another file takes all free space, and values are written until they are refused.
    FullVolume(HostId),
    /// Values are written until they are refused.
    FullMemory,
    /// SIGKILL, and a start under the same name on an empty volume.
    LoseVolume(HostId),
    /// SIGTERM, and a restart at new addresses.
    Move(Vec<HostId>),
    /// A node joins under a new name.
    Grow(HostId),
    /// A running node is removed.
    Shrink(HostId),
    /// A node dies for good, a new one joins, and the dead one is removed.
    Replace { dead: HostId, new: HostId },
    /// Nodes that were removed or given up start from their volumes.
    Return(Vec<HostId>),
    /// The nodes restart one by one with the image under test.
    Upgrade(Vec<HostId>),
}

/// The packets that a partition drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cut {
    /// All packets, both ways.
    Both,
    /// The packets of one direction. No connection works, but one side still receives.
    Packets,
    /// The connections that one side opens. Those of the other side work.
    Connections,
}

impl Fault {
    /// The values of [`kind`](Self::kind).
    pub(crate) const KINDS: [&str; 15] = [
        "crash",
        "stop",
        "pause",
        "partition",
        "one-way-packets",
        "one-way-connections",
        "full-volume",
        "full-memory",
        "lost-volume",
        "new-addresses",
        "grow",
        "shrink",
        "replace",
        "return",
        "upgrade",
    ];

    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Crash(_) => "crash",
            Self::Stop(_) => "stop",
            Self::Pause(_) => "pause",
            Self::Partition { cut, .. } => match cut {
                Cut::Both => "partition",
                Cut::Packets => "one-way-packets",
                Cut::Connections => "one-way-connections",
            },
            Self::FullVolume(_) => "full-volume",
            Self::FullMemory => "full-memory",
            Self::LoseVolume(_) => "lost-volume",
            Self::Move(_) => "new-addresses",
            Self::Grow(_) => "grow",
            Self::Shrink(_) => "shrink",
            Self::Replace { .. } => "replace",
            Self::Return(_) => "return",
            Self::Upgrade(_) => "upgrade",
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())?;
        match self {
            Self::FullMemory => Ok(()),
            Self::Stop(host)
            | Self::Pause(host)
            | Self::FullVolume(host)
            | Self::LoseVolume(host)
            | Self::Grow(host)
            | Self::Shrink(host) => write!(f, " {host}"),
            Self::Crash(hosts) | Self::Move(hosts) | Self::Return(hosts) | Self::Upgrade(hosts) => {
                write!(f, " {}", HostList(hosts))
            }
            Self::Partition { from, to, .. } => {
                write!(f, " from {} to {}", HostList(from), HostList(to))
            }
            Self::Replace { dead, new } => write!(f, " {dead} by {new}"),
        }
    }
}

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "h{}", self.0 + 1)
    }
}

/// Formats hosts as `h1,h3`.
pub(crate) struct HostList<'a>(pub(crate) &'a [HostId]);

impl fmt::Display for HostList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&names.join(","))
    }
}
