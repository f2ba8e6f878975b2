//! The failures of followers, restores and mirrors.

mod mirror;
mod restore;

use std::{
    io,
    path::{Path, PathBuf},
};

use trandb_backup::InvalidBackup;

pub use self::{mirror::MirrorError, restore::RestoreError};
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
    /// The database has another id than the one that was being copied.
    #[error("another database has taken the place of the one that was being copied")]
    Replaced,
    /// A server of a later release has sent a change that this one does not know.
    #[error("the server has sent an unknown kind of change: use its release of TranDB")]
    UnknownChange,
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
    /// The open segment was damaged while it was being written.
    #[error("{} was damaged, and has lost its latest changes: restart the continuous backup at once, so that it fetches them again", .0.display())]
    Cut(PathBuf),
    /// Another process writes the archive.
    #[error("another process follows into {}", .0.display())]
    InUse(PathBuf),
    /// The archive holds the backups of another database.
    #[error(
        "{} holds the backups of another database, {owner}: check the endpoint, or give this database a directory \
         of its own",
        path.display()
    )]
    OtherDatabase {
        /// The archive.
        path: PathBuf,
        /// The id and the place of the database that it belongs to.
        owner: String,
    },
    /// Something may hold a backup, but is no file of the directory itself.
    #[error("{} is not among the states of this directory", .0.display())]
    Misplaced(PathBuf),
    /// The newest state may not be the one that the user wants, for this reason.
    #[error("{0}")]
    Doubtful(String),
    /// The directory has no backup.
    #[error("{} has no backup", .0.display())]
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
    /// The database's clock was set back, and has shown the time more than once.
    #[error(
        "the database's clock has shown {at} {count} times: choose one with --occurrence 1 to {count}, in the order \
         of `trandb backup verify`"
    )]
    Ambiguous {
        /// The time.
        at: Time,
        /// The number of moments that have it.
        count: usize,
    },
    /// A restore cannot begin, or is not verified.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// A mirror cannot begin or go on.
    #[error(transparent)]
    Mirror(#[from] MirrorError),
}

fn neighbours(before: Option<Time>, after: Option<Time>) -> String {
    match (before, after) {
        (Some(before), Some(after)) => {
            format!(
                "changes are missing between {before} and {after}, or the database's clock has skipped that time"
            )
        }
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

    /// Like [`at`](Self::at), for a file that its chain must have.
    pub(crate) fn at_chain_file(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| match error.kind() {
            io::ErrorKind::NotFound => Self::Missing(path.to_owned()),
            _ => Self::at(path)(error),
        }
    }

    /// Whether the database no longer has the changes that come next.
    pub(crate) fn is_gap(&self) -> bool {
        match self {
            Self::Database(error) => {
                error.code() == Some("cursor_expired") && error.reason().is_none()
            }
            Self::Replaced => true,
            _ => false,
        }
    }

    /// Whether a file of an archive is lost or damaged.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Io { source, .. } => source.kind() == io::ErrorKind::NotFound,
            Self::Invalid { defect, .. } => *defect != InvalidBackup::NewerFormat,
            Self::Missing(_) => true,
            _ => false,
        }
    }

    /// Whether the same attempt may succeed later.
    pub fn is_transient(&self) -> bool {
        use io::ErrorKind::{NotFound, QuotaExceeded, StorageFull};
        match self {
            // A snapshot was lost, or the changes during a copy were dropped.
            Self::Database(error) if error.code() == Some("cursor_expired") => true,
            // An unattended copy outlasts even a refused certificate, which the server may renew.
            Self::Database(error) | Self::Target(error) if error.is_connect() => true,
            Self::Database(error) | Self::Target(error) => {
                // Some proxies answer 500 while their backend is down.
                let is_proxy_failure = error.problem().is_none()
                    && error
                        .status()
                        .is_some_and(|status| status.is_server_error());
                is_proxy_failure
                    || error.is_retryable()
                    || error.outcome() == trandb_client::Outcome::Unknown
            }
            // The next attempt creates a directory again that was removed.
            Self::Io { source, .. } => {
                matches!(source.kind(), StorageFull | QuotaExceeded | NotFound)
            }
            _ => false,
        }
    }
}
