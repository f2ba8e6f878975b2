//! A chain: one base, and the changes after it without a gap. All functions block for the disk.
//!
//! ```text
//! 2030-01-31T12.00.00.000Z/     the time of the base
//!     chain.json                its manifest
//!     base.backup               `.base.backup` while the chain is being written or deleted
//!     00000001.changes          a complete segment
//!     .00000002.changes         the open segment, whose end may be torn
//! ```

use std::{
    fs::{self, OpenOptions},
    io,
    path::{Path, PathBuf},
};

use trandb_backup::changes::{Change, Position, Start, Transaction};

use super::{
    base::{BaseReader, backup_time},
    manifest::Manifest,
    segment::Segment,
};
use crate::{
    error::Error,
    files::{hidden, name_of, paths_in},
    time::Time,
};

pub(super) const BASE_NAME: &str = "base.backup";
const MANIFEST_NAME: &str = "chain.json";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Chain {
    pub(crate) path: PathBuf,
    /// The earliest moment. It is a little later than that of the base.
    pub(crate) begin: Time,
}

/// A chain of an archive, with its place among the others.
#[derive(Debug, Clone)]
pub(crate) struct ListedChain {
    pub(crate) chain: Chain,
    pub(crate) manifest: Manifest,
    /// Whether the manifest is stored. Otherwise it is derived from the times of the chains.
    pub(crate) is_stored: bool,
}

impl Chain {
    pub(crate) fn new(archive: &Path, begin: Time) -> Self {
        let path = archive.join(begin.to_file_name());
        Self { path, begin }
    }

    /// Returns the chain in `directory`, if that has changes. A copy of a chain may have any name.
    pub(super) fn at(directory: &Path) -> Result<Option<Self>, Error> {
        let mut chain = Self {
            path: directory.to_owned(),
            begin: Time::default(),
        };
        if chain.last_number()? == 0 {
            return Ok(None);
        }
        chain.begin = backup_time(&chain.base())?;
        Ok(Some(chain))
    }

    pub(crate) fn base(&self) -> PathBuf {
        self.path.join(BASE_NAME)
    }

    pub(crate) fn manifest(&self) -> PathBuf {
        self.path.join(MANIFEST_NAME)
    }

    pub(crate) fn segment(&self, number: u64) -> PathBuf {
        self.path.join(format!("{number:08}.changes"))
    }

    /// Whether the chain has had a complete base, and is not being deleted. It may have lost that base. A chain
    /// that may not be read counts as published, so that no reader overlooks it.
    pub(super) fn is_published(&self) -> bool {
        // Check the hidden name first, since a follower may rename the base between the two checks.
        let is_hidden = hidden(&self.base()).exists();
        self.base().try_exists().unwrap_or(true) || !is_hidden && self.manifest().exists()
    }

    /// Whether a follower has left the chain unfinished or half deleted. A chain that has lost its base is neither.
    pub(super) fn is_debris(&self) -> bool {
        !self.is_published() && (hidden(&self.base()).exists() || !self.segment(1).exists())
    }

    /// The number of the last segment, open or complete; 0 without any.
    pub(crate) fn last_number(&self) -> Result<u64, Error> {
        let paths = paths_in(&self.path)?;
        let numbers = paths
            .iter()
            .filter_map(|path| segment_number(&name_of(path)));
        Ok(numbers.max().unwrap_or(0))
    }

    pub(crate) fn open_base(&self) -> Result<BaseReader, Error> {
        BaseReader::open(self.base(), self.begin)
    }

    /// Opens segment `number`, and checks that it begins at `previous`, the end of the preceding segment. `last` is the
    /// number of the chain's last segment.
    pub(crate) fn open_segment(
        &self,
        number: u64,
        last: u64,
        previous: Option<&Position>,
    ) -> Result<Segment, Error> {
        let segment = Segment::open(self.segment(number), number == last)?;
        let continues = |start: &Start| match previous {
            Some(previous) => start.previous == *previous,
            None => start.previous.time == self.begin.0,
        };
        if segment.start().is_none_or(continues) {
            Ok(segment)
        } else {
            Err(Error::Missing(self.segment(number)))
        }
    }

    /// Reads all files.
    pub(crate) fn verify(&self) -> Result<(), Error> {
        self.open_base()?.verify()?;
        self.for_each_transaction(|_| {})
    }

    /// The time of the last transaction that has put a key with `prefix`, before the chain's first defect.
    pub(super) fn last_put(&self, prefix: &str) -> Option<Time> {
        let mut last = None;
        let _ = self.for_each_transaction(|transaction| {
            for (key, change) in &transaction.changes {
                if matches!(change, Change::Put(..)) && key.as_str().starts_with(prefix) {
                    last = Some(Time(transaction.time));
                }
            }
        });
        last
    }

    fn for_each_transaction(&self, mut visit: impl FnMut(&Transaction)) -> Result<(), Error> {
        let (last, mut end) = (self.last_number()?, None);
        for number in 1..=last {
            let mut segment = self.open_segment(number, last, end.as_ref())?;
            end = segment.start().map(|start| start.position().clone());
            while let Some(batch) = segment.next_batch()? {
                batch.transactions.iter().for_each(&mut visit);
                end = Some(batch.end);
            }
        }
        Ok(())
    }

    /// The [age of the archive](Position::followed_ms) at the beginning of the chain. `None` if its first segment is
    /// damaged, or of a release that did not record the age.
    pub(super) fn age_at_beginning(&self) -> Option<u64> {
        let segment = self.open_segment(1, self.last_number().ok()?, None).ok()?;
        let start = &segment.start()?.previous;
        (start.followed_ms > 0 || start.steady_time.is_some()).then_some(start.followed_ms)
    }

    /// The position after the last intact batch. Reads the last segment only.
    pub(crate) fn end(&self) -> Result<Option<Position>, Error> {
        let last = self.last_number()?;
        for number in (1..=last).rev() {
            let mut segment = Segment::open(self.segment(number), number == last)?;
            if let Some(end) = segment.read_to_end()? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    /// Completes the open segment, if there is one. Returns the number of the next segment.
    pub(crate) fn seal(&self) -> Result<u64, Error> {
        let last = self.segment(self.last_number()?);
        if hidden(&last).exists() {
            Segment::seal(&last)?;
        }
        Ok(self.last_number()? + 1)
    }

    /// Deletes the chain, unless its base is being read. Returns whether it is gone.
    pub(super) fn remove_unless_read(&self) -> Result<bool, Error> {
        // NFS gives an exclusive lock only to a writer.
        match OpenOptions::new().append(true).open(self.base()) {
            Ok(base) if base.try_lock().is_err() => return Ok(false),
            // From here on the chain is debris, also after a crash.
            Ok(_locked) => {
                fs::rename(self.base(), hidden(&self.base())).map_err(Error::at(self.base()))?;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // Somebody has protected the file.
            Err(_) => return Ok(false),
        }
        self.remove_files().map(|()| true)
    }

    /// Deletes the files of the chain, the hidden base last. The directory stays if it has other files.
    pub(super) fn remove_files(&self) -> Result<(), Error> {
        for path in paths_in(&self.path)? {
            let name = name_of(&path);
            let name = name.trim_start_matches('.').trim_end_matches(".new");
            if name == MANIFEST_NAME || segment_number(name).is_some() {
                fs::remove_file(&path).map_err(Error::at(&path))?;
            }
        }
        let _ = fs::remove_file(hidden(&self.base()));
        let _ = fs::remove_dir(&self.path);
        Ok(())
    }
}

/// Accepts only the names of [`Chain::segment`], hidden or not.
fn segment_number(name: &str) -> Option<u64> {
    let digits = name
        .strip_prefix('.')
        .unwrap_or(name)
        .strip_suffix(".changes")?;
    let number: u64 = digits.parse().ok()?;
    (format!("{number:08}") == digits).then_some(number)
}
