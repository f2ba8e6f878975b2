//! Annotations: the optional fields of any command.
//!
//! Each annotation is encoded with its tag, so a new field is one more variant and needs no wrapper of its own.

use serde::{Deserialize, Serialize};

use crate::{Command, LogTime, NodeRoom, Stamp};

/// An optional field of a command. The order of the variants is part of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Annotation {
    /// See [`Command::Accounted`].
    Room(NodeRoom),
    /// See [`Command::Stamped`].
    Stamp(Stamp),
    /// See [`Command::Steady`].
    Steady(LogTime),
}

impl Annotation {
    /// The log time that the annotation carries.
    pub(crate) fn time(self) -> Option<LogTime> {
        match self {
            Self::Stamp(stamp) => Some(stamp.into()),
            Self::Room(_) | Self::Steady(_) => None,
        }
    }
}

impl Command {
    /// Adds the annotations, if there are any.
    #[must_use]
    pub fn annotated(self, annotations: impl IntoIterator<Item = Annotation>) -> Self {
        let annotations: Box<[_]> = annotations.into_iter().collect();
        if annotations.is_empty() {
            return self;
        }
        Self::Annotated(annotations, Box::new(self))
    }

    /// Like [`annotated`](Self::annotated), with one wrapper for each annotation. Protocol version 12 has only these.
    #[must_use]
    pub fn wrapped(self, annotations: impl IntoIterator<Item = Annotation>) -> Self {
        let wrap = |command, annotation| match annotation {
            Annotation::Room(room) => Self::Accounted(room, Box::new(command)),
            Annotation::Stamp(stamp) => Self::Stamped(stamp, Box::new(command)),
            Annotation::Steady(time) => Self::Steady(time, Box::new(command)),
        };
        annotations.into_iter().fold(self, wrap)
    }
}
