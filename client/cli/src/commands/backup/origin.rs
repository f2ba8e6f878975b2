//! The source of the keys that a restore reads: a backup, or one moment of a continuous backup.

use std::path::Path;

use trandb_archive::{Archive, Choice, Moment, MomentPlace, NamedChain, Time};
use trandb_backup::Block;

use super::{
    file::BackupFile,
    summary::{Summary, count_block},
};
use crate::{
    failure::{Exit, Failure},
    io::progress::KeyProgress,
};

/// All methods block for the disk.
pub(super) enum Origin {
    File(Box<BackupFile>),
    Moment(Box<Moment>, KeyProgress),
}

impl Origin {
    pub(super) fn open(
        path: &Path,
        choice: Choice,
        warnings: &mut Vec<String>,
    ) -> Result<Self, Failure> {
        if path.is_dir() {
            let moment = find(&Archive::new(path), choice, warnings)?;
            return Ok(Self::Moment(
                Box::new(moment),
                KeyProgress::new(None, false),
            ));
        }
        let file = BackupFile::open(path)?;
        if let Choice::At(..) = choice {
            let what = "a single backup has one moment only";
            return Err(Failure::new(Exit::Refused, what)
                .with_hint("--at needs the directory of `trandb backup --follow`"));
        }
        warnings.extend(
            NamedChain::of_base(path)
                .map(|chain| format!("this file lacks the changes that lie beside it. {chain}")),
        );
        Ok(Self::File(Box::new(file)))
    }

    /// Removes the progress bar, and returns the counts of the last reading.
    pub(super) fn summary(&self) -> Summary {
        match self {
            Self::File(file) => file.summary(),
            Self::Moment(moment, progress) => Summary::new(progress, moment.time().0),
        }
    }
}

fn find(archive: &Archive, choice: Choice, warnings: &mut Vec<String>) -> Result<Moment, Failure> {
    // The database may have lost its data in a gap, so the user may want an earlier moment than the last.
    if choice == Choice::Last
        && let Some(gaps) = archive.gaps()?
    {
        let ends: Vec<_> = gaps.ends_before.iter().map(ToString::to_string).collect();
        let what = format!(
            "changes are missing after {}: the database may have lost data then",
            ends.join(", and after ")
        );
        if gaps.is_recent || gaps.is_mixed {
            let hint = format!(
                "choose --at with the last moment before the loss, or --at {} for the last of all",
                gaps.last
            );
            return Err(Failure::new(Exit::Refused, what).with_hint(hint));
        }
        warnings.push(what);
    }
    archive.find(choice).map_err(|error| {
        if error.is_damage() {
            Failure::from(error)
                .with_hint("`trandb backup verify` shows the moments that --at can still restore")
        } else {
            error.into()
        }
    })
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
