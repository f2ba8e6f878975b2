//! The keys that a restore reads: those of a backup, or of one moment of a followed backup.

use std::path::Path;

use trandb_archive::{Archive, Moment, Time};
use trandb_backup::Block;

use super::{
    file::{BackupFile, verify},
    summary::{Summary, count_block},
};
use crate::{
    failure::{Exit, Failure},
    io::progress::KeyProgress,
};

/// All methods block for the disk.
pub(super) enum Origin {
    File(BackupFile),
    Moment(Box<Moment>, KeyProgress),
}

impl Origin {
    pub(super) fn open(path: &Path, at: Option<Time>) -> Result<Self, Failure> {
        if path.is_dir() {
            let moment = Archive::new(path).moment(at)?;
            return Ok(Self::Moment(
                Box::new(moment),
                KeyProgress::new(None, false),
            ));
        }
        let file = BackupFile::open(path)?;
        if at.is_some() {
            let what = "a single backup has one moment only";
            return Err(Failure::new(Exit::Refused, what)
                .with_hint("--at needs the directory of `trandb backup --follow`"));
        }
        Ok(Self::File(file))
    }

    /// Reads the origin at `path` once more, so that damage is found before anything is written. A pipe cannot be read
    /// twice: its damage shows when the restore reaches it.
    pub(super) fn verify(&self, path: &Path) -> Result<(), Failure> {
        match self {
            Self::File(_) if path.as_os_str() != "-" && path.is_file() => verify(path).map(drop),
            Self::File(_) => Ok(()),
            Self::Moment(moment, _) => Ok(moment.verify_base()?),
        }
    }

    /// Returns the next block, or `None` at the end.
    pub(super) fn next_block(&mut self) -> Result<Option<Block>, Failure> {
        match self {
            Self::File(file) => file.next_block(),
            Self::Moment(moment, progress) => {
                let block = moment.next().transpose()?;
                Ok(block.inspect(|block| count_block(progress, block)))
            }
        }
    }

    /// Checks that the input was complete.
    pub(super) fn finish(&self) -> Result<Summary, Failure> {
        match self {
            Self::File(file) => file.finish(),
            Self::Moment(moment, progress) => Ok(Summary::new(progress, moment.time().0)),
        }
    }
}
