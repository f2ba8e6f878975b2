//! A chain: one base, and the changes after it without a gap. All functions block for the disk.
//!
//! ```text
//! 2030-01-31T12.00.00.000Z/     the time of the base
//!     base.backup
//!     00000001.changes          a complete segment
//!     .00000002.changes         the open segment, whose end may be torn
//! ```

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use trandb_backup::{
    InvalidBackup,
    changes::{Batch, Decoder, Position},
};

use crate::{
    error::Error,
    files::{GrowingFile, hidden, names_in, read_some},
    time::Time,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Chain {
    pub(crate) path: PathBuf,
    /// The earliest moment. It is a little later than that of the base.
    pub(crate) begin: Time,
}

impl Chain {
    pub(crate) fn new(archive: &Path, begin: Time) -> Self {
        let path = archive.join(begin.to_file_name());
        Self { path, begin }
    }

    pub(crate) fn base(&self) -> PathBuf {
        self.path.join("base.backup")
    }

    pub(crate) fn segment(&self, number: u64) -> PathBuf {
        self.path.join(format!("{number:08}.changes"))
    }

    /// The number of the last segment, open or complete; 0 without any.
    fn last_number(&self) -> Result<u64, Error> {
        let number = |name: &String| {
            name.trim_start_matches('.')
                .strip_suffix(".changes")?
                .parse()
                .ok()
        };
        Ok(names_in(&self.path)?
            .iter()
            .filter_map(number)
            .max()
            .unwrap_or(0))
    }

    /// Passes the batches to `visit` in their order, until it returns `false`.
    pub(crate) fn read(&self, mut visit: impl FnMut(Batch) -> bool) -> Result<(), Error> {
        let last = self.last_number()?;
        let mut expected = None;
        for number in 1..=last {
            let mut segment = Segment::open(self.segment(number), number == last)?;
            let first = segment.next_batch()?;
            let continues = |start: &Position| match &expected {
                Some(expected) => start == expected,
                None => start.time == self.begin.0,
            };
            if !segment.decoder.start().is_none_or(continues) {
                return Err(Error::Missing(self.segment(number)));
            }
            expected = segment.decoder.start().cloned();
            let mut next = first;
            while let Some(batch) = next {
                expected = Some(batch.end.clone());
                if !visit(batch) {
                    return Ok(());
                }
                next = segment.next_batch()?;
            }
        }
        Ok(())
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

    /// Completes the open segment that an earlier process has left. Returns the number of the next segment.
    pub(crate) fn seal(&self) -> Result<u64, Error> {
        let last = self.last_number()?;
        let path = self.segment(last);
        if last > 0 && !path.exists() {
            let mut segment = Segment::open(path.clone(), true)?;
            if segment.read_to_end()?.is_none() {
                fs::remove_file(hidden(&path)).map_err(Error::at(hidden(&path)))?;
                return Ok(last);
            }
            let (intact, end) = segment.decoder.repair();
            GrowingFile::open(path, intact)?.publish(&end)?;
        }
        Ok(last + 1)
    }

    /// Deletes the base first, so that the rest never counts as a chain.
    pub(crate) fn remove(&self) -> Result<(), Error> {
        let _ = fs::remove_file(self.base());
        fs::remove_dir_all(&self.path).map_err(Error::at(&self.path))
    }
}

/// A segment that is being read.
struct Segment {
    file: File,
    path: PathBuf,
    /// An open segment ends at its first defect.
    is_open: bool,
    decoder: Decoder,
}

impl Segment {
    /// Only the last segment may be open. A follower may complete it meanwhile.
    fn open(path: PathBuf, is_last: bool) -> Result<Self, Error> {
        let open = is_last.then(|| (hidden(&path), true));
        let candidates = [
            Some((path.clone(), false)),
            open,
            Some((path.clone(), false)),
        ];
        for (name, is_open) in candidates.into_iter().flatten() {
            match File::open(&name) {
                Ok(file) => {
                    return Ok(Self {
                        file,
                        path: name,
                        is_open,
                        decoder: Decoder::default(),
                    });
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(Error::at(name)(error)),
            }
        }
        Err(Error::Missing(path))
    }

    fn next_batch(&mut self) -> Result<Option<Batch>, Error> {
        let ended = loop {
            match self.decoder.next_batch() {
                Ok(Some(batch)) => return Ok(Some(batch)),
                Ok(None) => {}
                Err(defect) => break Err(defect),
            }
            let bytes = read_some(&self.file, &self.path)?;
            if bytes.is_empty() {
                break self.decoder.finish();
            }
            self.decoder.push(&bytes);
        };
        match ended {
            Ok(()) => Ok(None),
            Err(InvalidBackup::Damaged(_) | InvalidBackup::Incomplete(_)) if self.is_open => {
                Ok(None)
            }
            Err(defect) => {
                let path = self.path.clone();
                Err(Error::Invalid { path, defect })
            }
        }
    }

    /// Returns the last position, or `None` if an open segment lacks even its beginning.
    fn read_to_end(&mut self) -> Result<Option<Position>, Error> {
        let mut end = None;
        while let Some(batch) = self.next_batch()? {
            end = Some(batch.end);
        }
        Ok(end.or_else(|| self.decoder.start().cloned()))
    }
}
