//! The source of the keys that a restore reads: a backup, or one moment of a continuous backup.

use trandb_archive::{Moment, MomentPlace, Origin as _, Time};
use trandb_backup::Block;

use super::{
    file::BackupFile,
    summary::{Summary, count_block},
};
use crate::{failure::Failure, io::progress::KeyProgress};

/// An origin, with the facts that the summary repeats.
pub(super) struct Opened {
    pub(super) origin: Origin,
    /// The file or archive that was chosen in a directory.
    pub(super) from: Option<String>,
    pub(super) warnings: Vec<String>,
}

/// All methods block for the disk.
pub(super) enum Origin {
    File(Box<BackupFile>),
    Moment(Box<Moment>, KeyProgress),
}

impl From<BackupFile> for Origin {
    fn from(file: BackupFile) -> Self {
        Self::File(Box::new(file))
    }
}

impl From<Moment> for Origin {
    fn from(moment: Moment) -> Self {
        Self::Moment(Box::new(moment), KeyProgress::new(None, false))
    }
}

impl Origin {
    /// Reads all keys, and returns to the first.
    pub(super) fn count_keys(&mut self) -> Result<u64, Failure> {
        let mut keys = 0;
        while let Some(block) = self.next_block()? {
            keys += block.len() as u64;
        }
        self.rewind().map(|()| keys)
    }

    /// Removes the progress bar, and returns the counts of the last reading.
    pub(super) fn summary(&self) -> Summary {
        match self {
            Self::File(file) => file.summary(),
            Self::Moment(moment, progress) => Summary::new(progress, moment.time().0),
        }
    }
}

impl trandb_archive::Origin for Origin {
    type Error = Failure;

    fn next_block(&mut self) -> Result<Option<Block>, Failure> {
        match self {
            Self::File(file) => file.next_block(),
            Self::Moment(moment, progress) => {
                let block = moment.next().transpose()?;
                Ok(block.inspect(|block| count_block(progress, block)))
            }
        }
    }

    fn can_rewind(&self) -> bool {
        match self {
            Self::File(file) => file.can_rewind(),
            Self::Moment(..) => true,
        }
    }

    fn rewind(&mut self) -> Result<(), Failure> {
        match self {
            Self::File(file) => file.rewind(),
            Self::Moment(moment, progress) => {
                progress.clear();
                *progress = KeyProgress::new(None, false);
                Ok(moment.rewind()?)
            }
        }
    }

    fn time(&self) -> Time {
        match self {
            Self::File(file) => Time(file.taken_at_ms()),
            Self::Moment(moment, _) => moment.time(),
        }
    }

    fn place(&self) -> Option<MomentPlace> {
        match self {
            Self::File(_) => None,
            Self::Moment(moment, _) => Some(moment.place()),
        }
    }
}
