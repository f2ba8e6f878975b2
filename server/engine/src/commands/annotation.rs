//! Annotations: the optional fields of any command.
//!
//! Each annotation is encoded with its tag, so a new field is one more variant and needs no wrapper of its own.

use serde::{Deserialize, Serialize};

use crate::{LogTime, NodeRoom, Stamp};

/// An optional field of a command. The order of the variants is part of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Annotation {
    /// See [`Command::Accounted`](crate::Command::Accounted).
    Room(NodeRoom),
    /// See [`Command::Stamped`](crate::Command::Stamped).
    Stamp(Stamp),
    /// See [`Command::Steady`](crate::Command::Steady).
    Steady(LogTime),
    /// The deleted ranges of a transaction have [one bound](crate::PartSize::excess_deletion). Without it only each range
    /// has its own, as the logs of protocol version 14 need.
    BoundedDeletion,
}

impl Annotation {
    /// The log time that the annotation carries.
    pub(crate) fn time(self) -> Option<LogTime> {
        match self {
            Self::Stamp(stamp) => Some(stamp.into()),
            Self::Room(_) | Self::Steady(_) | Self::BoundedDeletion => None,
        }
    }
}
