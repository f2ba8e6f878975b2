//! The source of the keys that a restore reads: a backup, or one moment of a continuous backup.

use trandb_archive::{MirrorState, Moment, MomentPlace, Origin as _, STATE_KEY, Time};
use trandb_backup::{Block, RESTORE_KEY};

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

/// The facts that only the keys of an origin tell.
#[derive(Debug, Clone, Copy)]
pub(super) struct Contents {
    pub(super) keys: u64,
    /// The time of the data. The copy of a mirror of all keys has the moment of that mirror.
    pub(super) time: Time,
    /// False for the copy of an unfinished restore, or of an inconsistent mirror.
    pub(super) is_whole: bool,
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
    pub(super) fn contents(&mut self) -> Result<Contents, Failure> {
        let (mut keys, mut mirror, mut has_record) = (0, None, false);
        while let Some(block) = self.next_block()? {
            keys += block.len() as u64;
            for (key, value, _) in &block {
                match key.as_str() {
                    STATE_KEY => mirror = MirrorState::parse(value.as_bytes()),
                    RESTORE_KEY => has_record = true,
                    _ => {}
                }
            }
        }
        let is_whole = !has_record && mirror.as_ref().is_none_or(MirrorState::is_consistent);
        let of_all_keys = mirror.filter(|state| state.prefix().is_empty());
        let time = of_all_keys.map_or(self.time(), |state| state.time());
        self.rewind()?;
        Ok(Contents {
            keys,
            time,
            is_whole,
        })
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
