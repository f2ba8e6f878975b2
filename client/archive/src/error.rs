//! The failures of followers, restores and mirrors.

use std::{io, path::PathBuf};

use trandb_backup::InvalidBackup;

use crate::time::Time;

/// A failure. Its message says what to do, unless its source does.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A request to the database has failed.
    #[error(transparent)]
    Database(#[from] trandb_client::Error),
    /// A request to the target of a mirror has failed.
    #[error("the mirror cannot be read or written")]
    Target(#[source] trandb_client::Error),
    /// A file cannot be read or written.
    #[error("cannot use {}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A file is not intact.
    #[error("{} {defect}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// Its defect.
        defect: InvalidBackup,
    },
    /// A file of a chain is missing, or belongs to another chain.
    #[error("{} is missing, or does not continue the file before it", .0.display())]
    Missing(PathBuf),
    /// Another process writes the archive.
    #[error("another process follows into {}", .0.display())]
    InUse(PathBuf),
    /// The directory has no chain with a complete base.
    #[error("{} has no followed backup: `trandb backup --follow` writes one", .0.display())]
    Empty(PathBuf),
    /// The archive lacks the moment.
    #[error("there is no backup of {at}: {}", neighbours(*before, *after))]
    NotCovered {
        /// The moment.
        at: Time,
        /// The latest moment before it that the archive has.
        before: Option<Time>,
        /// The earliest moment after it that the archive has.
        after: Option<Time>,
    },
    /// A server of a later release has sent a change that this one does not know.
    #[error("the server has sent an unknown kind of change: use its release of TranDB")]
    UnknownChange,
    /// The state of a mirror is not the one that this process has last seen.
    #[error(
        "another process has changed the state of the mirror: it mirrors too, or has promoted the target"
    )]
    Overtaken,
    /// A mirror cannot begin or go on.
    #[error("{0}")]
    Mirror(String),
}

fn neighbours(before: Option<Time>, after: Option<Time>) -> String {
    match (before, after) {
        (Some(before), Some(after)) => format!("changes are missing between {before} and {after}"),
        (Some(before), None) => format!("the last moment is {before}"),
        (None, Some(after)) => format!("the first moment is {after}"),
        (None, None) => "there is none at all".to_owned(),
    }
}

impl Error {
    /// Returns the function that adds `path` to an error of the system.
    pub(crate) fn at(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        |source| Self::Io {
            path: path.into(),
            source,
        }
    }

    /// Whether the database no longer has the changes that come next.
    pub(crate) fn is_gap(&self) -> bool {
        matches!(self, Self::Database(error) if error.code() == Some("cursor_expired") && error.reason().is_none())
    }

    /// Whether the same attempt may succeed later.
    pub fn is_transient(&self) -> bool {
        match self {
            // A snapshot that was lost, or the changes during a copy.
            Self::Database(error) => error.is_retryable() || error.code() == Some("cursor_expired"),
            Self::Target(error) => {
                error.is_retryable() || error.outcome() == trandb_client::Outcome::Unknown
            }
            _ => false,
        }
    }
}
