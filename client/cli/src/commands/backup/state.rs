//! One state that a directory can restore.

use std::{
    fmt,
    num::NonZeroUsize,
    path::{Path, PathBuf},
};

use trandb_archive::{Archive, Choice, Time};

use super::{file::BackupFile, origin::Origin};
use crate::failure::Failure;

/// The keys of one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct State {
    pub(super) time: Time,
    /// The single backup, or the archive.
    pub(super) path: PathBuf,
    /// The size of a single backup; `None` for a moment.
    pub(super) bytes: Option<u64>,
}

impl State {
    pub(super) fn moment(directory: &Path, time: Time) -> Self {
        let (path, bytes) = (directory.to_owned(), None);
        Self { time, path, bytes }
    }

    pub(super) fn open(&self) -> Result<Origin, Failure> {
        if self.bytes.is_some() {
            return BackupFile::open(&self.path).map(Origin::from);
        }
        let first = Choice::At(self.time, Some(NonZeroUsize::MIN));
        Ok(Archive::new(&self.path).find(first)?.into())
    }
}

/// Displays the arguments that name the state.
impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bytes {
            Some(_) => write!(f, "{}", self.path.display()),
            None => write!(f, "{} --at {}", self.path.display(), self.time),
        }
    }
}
