//! Errors. Each is a sentence for an operator: the cause, the file, and what to do.
//!
//! The sentence holds the system's error. So that a chain of errors does not repeat it, it is a field
//! named `cause`, and not the error's source.

use std::{io, sync::Arc};

use crate::disk::is_gone;

/// The data directory, or another path of the server, cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process holds the lock.
    #[error(
        "{path} is in use by process {process}: stop that process, or choose another --data-dir"
    )]
    InUse {
        /// The data directory.
        path: String,
        /// Process id from the lock file; `unknown` if the file holds none.
        process: String,
    },
    /// A later version of TranDB wrote the directory.
    #[error(
        "{path} has data format {found}, and this version reads up to {known}: start the newer \
         version of TranDB that wrote it"
    )]
    NewerFormat {
        /// The data directory.
        path: String,
        /// Format number found.
        found: u64,
        /// Highest format number that this version reads.
        known: u64,
    },
    /// The directory holds other files.
    #[error(
        "{path} is not empty and holds no data of TranDB (it contains {entry}): choose an empty or \
         new directory"
    )]
    NotEmpty {
        /// The directory.
        path: String,
        /// One of the files found.
        entry: String,
    },
    /// The path is a file.
    #[error("{path} is not a directory: choose an empty or new directory")]
    NotADirectory {
        /// The path.
        path: String,
    },
    /// The path of a file is a directory.
    #[error("{path} is a directory, and must be a file: move it away, or choose another path")]
    NotAFile {
        /// The path.
        path: String,
    },
    /// The path leads through a symbolic link without a target.
    #[error(
        "{path} is a symbolic link to {target}, which does not exist: mount or create the target, \
         or remove the link"
    )]
    DanglingLink {
        /// The link.
        path: String,
        /// Its content.
        target: String,
    },
    /// The path begins with a literal `~`.
    #[error(
        "{path} begins with `~`, which only a shell replaces by the home directory: write the full path"
    )]
    UnexpandedHome {
        /// The path.
        path: String,
    },
    /// The process lacks the permission to write.
    #[error("{path} is not writable: {reason}")]
    NotWritable {
        /// The directory or file.
        path: String,
        /// The cause, and what to do.
        reason: String,
    },
    /// The disk has no room for the first segments of the journal.
    #[error("no space left for {path}: free at least {bytes} bytes on its disk")]
    DiskFull {
        /// File that could not be allocated.
        path: String,
        /// Its size.
        bytes: u64,
    },
    /// Bytes that had been written durably are different or absent now.
    #[error("{path} is damaged at byte {offset}: {detail}")]
    Damaged {
        /// The file.
        path: String,
        /// The start of its first invalid byte range.
        offset: u64,
        /// A description of the damage.
        detail: String,
    },
    /// A file that other files refer to is absent, or the end of the log is.
    #[error("{path} is missing: {detail}")]
    Missing {
        /// The file, or the part of the log.
        path: String,
        /// Why it must exist.
        detail: String,
    },
    /// Any other error of the system.
    #[error("cannot {action} {path}: {cause}")]
    Io {
        /// The failed operation, e.g. `read`.
        action: &'static str,
        /// The file.
        path: String,
        /// The system's error.
        cause: io::Error,
    },
}

impl OpenError {
    /// Whether stored data is lost. The message then names no remedy, which depends on the other copies.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::Missing { .. })
    }

    /// Returns the error as a value if it is [damage](Self::is_damage), and fails with it otherwise.
    pub(crate) fn into_damage(self) -> Result<Self, Self> {
        if self.is_damage() {
            Ok(self)
        } else {
            Err(self)
        }
    }

    pub(crate) fn io(action: &'static str, path: String, cause: io::Error) -> Self {
        Self::Io {
            action,
            path,
            cause,
        }
    }
}

impl From<JournalFailed> for OpenError {
    fn from(failure: JournalFailed) -> Self {
        Self::Io {
            action: failure.action,
            path: failure.path,
            cause: io::Error::new(failure.cause.kind(), failure.cause),
        }
    }
}

/// The disk has no room for more records.
///
/// Allocation is tried again every second, so writes succeed again soon after space is freed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the disk is full: free space on the disk of the data directory")]
pub struct DiskFull;

/// A write or sync of the journal failed. No further record becomes durable.
///
/// The process must end: after a failed `fdatasync` Linux may treat the lost pages as written, so a
/// second one proves nothing. A restart reads from the disk what is really there.
#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot {action} {path}: {cause}")]
pub struct JournalFailed {
    /// The failed operation, e.g. `sync`.
    pub action: &'static str,
    /// The file.
    pub path: String,
    /// The system's error.
    pub cause: Arc<io::Error>,
}

impl JournalFailed {
    /// Whether files of the directory were removed or replaced. A restart will not find their data.
    pub fn is_gone(&self) -> bool {
        is_gone(&self.cause)
    }
}

/// A snapshot was not completed. The previous snapshot and the records after it remain.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file of the snapshot could not be written. With [`io::ErrorKind::StorageFull`] a later
    /// attempt may succeed.
    #[error("cannot write the snapshot {path}: {cause}")]
    Write {
        /// The file.
        path: String,
        /// The system's error.
        cause: io::Error,
    },
    /// The log has no room for the records before the snapshot.
    #[error(transparent)]
    DiskFull(#[from] DiskFull),
    /// The journal failed, and with it the process.
    #[error(transparent)]
    Journal(#[from] JournalFailed),
    /// The owner of the data has given the snapshot up.
    #[error("the snapshot was cancelled, because the memory is short")]
    Cancelled,
}

impl SnapshotError {
    /// Returns whether space is lacking, so that a later attempt may succeed.
    pub fn is_disk_full(&self) -> bool {
        match self {
            Self::Write { cause, .. } => crate::disk::is_full(cause),
            Self::DiskFull(_) => true,
            Self::Journal(_) | Self::Cancelled => false,
        }
    }
}
